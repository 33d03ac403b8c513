// @ts-check
/** The KV pages: a tree, a recursive search, and an editor that never overwrites a concurrent change. */

import { encode, encodeKey, go, link } from '../address.js';
import { Failure, ask, live, may, read, scope, settings } from '../api.js';
import { confirmed, copy, dialog, download, facts, field, guarded, h, input, overtaken, quantity, replace, saved, time, trouble } from '../dom.js';
import { editor } from '../editor.js';
import { list } from '../list.js';
import { showHistory, showUndo } from './key-history.js';

/** @typedef {{ Key: string, Value: string | null, Flags: string, ModifyIndex: number, LockIndex: number, Session?: string, ExpirationTime?: string }} Entry */

/** @param {string | null} base64 */
const bytes = (base64) => Uint8Array.from(atob(base64 || ''), (c) => c.charCodeAt(0));
/** @param {Uint8Array} value */
const base64 = (value) => btoa(value.reduce((text, byte) => text + String.fromCharCode(byte), ''));

/** @param {Uint8Array} value @returns {string | null} `null` for binary data */
function text(value) {
  try {
    const found = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(value);
    return /[\0-\x08\x0e-\x1f]/.test(found) ? null : found;
  } catch {
    return null;
  }
}

/** Keys that a URL path cannot express: path cleaning removes `//`, `.` and `..`, which yields another key, and unprintable characters are rejected. */
const ODD = /(^|\/)(\/|\.\.?(\/|$))|(?! )[\p{C}\p{Z}]/u;

/** The URL of a key's or folder's page. @param {string} path */
const at = (path) => (ODD.test(path) ? `kv?at=${encode(path)}` : `kv/${encodeKey(path)}`);

/** Parses JSON, keeping KV flags as strings: flags have 64 bits, and a JavaScript number holds only 53. @param {string} json @returns {any} */
const parsed = (json) => JSON.parse(json.replace(/"(flags)"\s*:\s*(\d+)(?=\s*[,}])/gi, '"$1":"$2"'));
/** Serializes JSON, turning string flags back into numbers. @param {unknown} value @param {number} [indent] */
const written = (value, indent) => JSON.stringify(value, null, indent).replace(/"(flags)":( ?)"(\d+)"/gi, '"$1":$2$3');

/** Runs a KV transaction, which is atomic and supports any key name. @param {object[]} ops @returns {Promise<Entry[]>} */
async function transaction(ops) {
  try {
    const answer = await ask('txn', { method: 'PUT', body: written(ops.map((KV) => ({ KV }))) });
    return parsed(await answer.text()).Results.map((/** @type {{ KV: Entry }} */ result) => result.KV);
  } catch (error) {
    if (!(error instanceof Failure) || error.status !== 409) throw error;
    const why = JSON.parse(error.text).Errors.map((/** @type {{ What: string }} */ one) => one.What);
    throw new Failure('PUT /v1/txn', 409, why.join('\n'));
  }
}

/** @template T @param {Promise<T>} asked @param {T} none the result for a 404 */
const found = (asked, none) => asked.catch((error) => {
  if (error instanceof Failure && error.status === 404) return none;
  throw error;
});

/** @param {string} key @param {AbortSignal} [signal] @returns {Promise<Entry | null>} */
async function get(key, signal) {
  if (!ODD.test(key)) return found(ask(`kv/${encodeKey(key)}`, { signal }).then(async (answer) => parsed(await answer.text())[0]), null);
  const [entry] = await transaction([{ Verb: 'get-or-empty', Key: key }]);
  return entry?.ModifyIndex ? entry : null;
}

/**
 * Writes a key with check-and-set.
 * @param {string} key @param {Uint8Array<ArrayBuffer>} value @param {{ index: number, flags?: string, ttl?: string }} how
 * @returns {Promise<boolean>} whether the index matched
 */
async function set(key, value, { index, flags = '0', ttl }) {
  if (!ODD.test(key)) {
    const params = { cas: String(index), flags, ttl: ttl || undefined };
    return (await ask(`kv/${encodeKey(key)}`, { method: 'PUT', params, body: value })).json();
  }
  if (ttl) throw new Error('This key cannot have a TTL because its name cannot be used in a URL path.');
  return unlessChanged(key, index, [{ Verb: 'cas', Key: key, Value: base64(value), Flags: flags, Index: index }]);
}

/** @param {string} key @param {number} index the key's required `ModifyIndex` @param {object[]} ops */
async function unlessChanged(key, index, ops) {
  try {
    await transaction(ops);
    return true;
  } catch (error) {
    if (error instanceof Failure && error.status === 409 && ((await get(key))?.ModifyIndex ?? 0) !== index) return false;
    throw error;
  }
}

/** The encoded prefix to list for a folder. It is shortened if a URL path cannot express the folder's name. @param {string} folder */
const around = (folder) => encodeKey(ODD.test(folder) ? folder.slice(0, folder.search(ODD)) : folder);

/** The names below a folder. @param {string[]} all the listing of `around` @param {string} folder @param {boolean} deep list keys recursively */
function names(all, folder, deep) {
  const own = all.filter((key) => key.startsWith(folder));
  return deep ? own : [...new Set(own.map((key) => key.slice(0, key.indexOf('/', folder.length) + 1) || key))];
}

/** The parent folder of a folder or key. @param {string} path */
const above = (path) => path.slice(0, path.slice(0, -1).lastIndexOf('/') + 1);

/** @param {string} key */
const crumbs = (key) => {
  const parts = key.split('/').slice(0, -1);
  return h('p.crumbs', null, link('kv', 'Key/Value'), parts.map((part, i) => [' / ', link(at(`${parts.slice(0, i + 1).join('/')}/`), part || '(empty)')]).flat());
};

/** A notice if the key or folder is replicated. The servers reject writes even if the notice is missing. @param {string} path @param {AbortSignal} signal */
async function replicaNotice(path, signal) {
  if ((scope.dc || settings.LocalDatacenter) === settings.PrimaryDatacenter) return null;
  /** @type {{ Prefix: string, LastSync?: string }[]} */
  const all = await read('kv-replication/prefixes', {}, signal).catch(() => []);
  const replica = all.find(({ Prefix }) => path.startsWith(Prefix));
  return replica ? h('p.dim', null, `Read-only replica of ${settings.PrimaryDatacenter}. `, replica.LastSync ? ['Last synchronized ', time(replica.LastSync), '.'] : 'Not yet complete.') : null;
}

/** @param {number} n */
const counted = (n) => quantity(n, 'keys');

/** Quotes a word for a shell. @param {string} text */
const quoted = (text) => `'${text.replaceAll("'", "'\\''")}'`;

/** @typedef {{ Verb: string, Key: string, Value: string, Flags: string, Index: number }} Write */

/** The limits of one transaction, with room for overhead: operations, and characters of JSON. */
const [LOT, LOT_LENGTH] = [64, 500_000];

/** Parses and validates an export file. @param {string} text @returns {Write[]} */
function exported(text) {
  const all = parsed(text);
  if (!Array.isArray(all) || !all.length) throw new Error('Invalid import file: expected a non-empty JSON array of { "key", "flags", "value" }, as written by consul kv export.');
  const writes = all.map((one, i) => {
    const { key, flags = '0', value } = one ?? {};
    const wrong = (/** @type {string} */ why) => new Error(`Nothing was imported: key ${i + 1}${key ? `, ${key},` : ''} ${why}.`);
    if (typeof key !== 'string' || !key) throw wrong('has no name');
    if (typeof flags !== 'string' || !/^\d+$/.test(flags) || BigInt(flags) >= 2n ** 64n) throw wrong('has flags that are not an unsigned 64-bit integer');
    try {
      return { Verb: 'cas', Key: key, Value: btoa(atob(value ?? '')), Flags: flags, Index: 0 };
    } catch {
      throw wrong('has a value that is not base64');
    }
  });
  // For a duplicate key, the last entry wins.
  return [...new Map(writes.map((write) => [write.Key, write])).values()];
}

/** Splits writes into batches of check-and-set operations, so that a key changed before its write is not overwritten. @param {Write[]} writes */
async function planned(writes) {
  /** @type {Write[][]} */
  const lots = [];
  for (let from = 0; from < writes.length; from += LOT) {
    const some = writes.slice(from, from + LOT);
    const there = new Map((await transaction(some.map(({ Key }) => ({ Verb: 'get-or-empty', Key })))).map((entry) => [entry.Key, entry.ModifyIndex]));
    let length = LOT_LENGTH;
    for (const write of some) {
      const own = written(write).length + 10;
      if (length + own > LOT_LENGTH) (lots.push([]), (length = 0));
      lots[lots.length - 1].push({ ...write, Index: there.get(write.Key) ?? 0 });
      length += own;
    }
  }
  return lots;
}

/** @param {Write[]} lot */
async function writeLot(lot) {
  const [{ Key, Value, Flags, Index }] = lot;
  // A large value does not fit in a transaction, so a single key is written directly.
  if (lot.length > 1 || ODD.test(Key)) await transaction(lot);
  else if (!(await set(Key, bytes(Value), { index: Index, flags: Flags }))) throw new Failure('PUT', 409, Key);
}

/** @param {string} folder @param {import('../main.js').Context} context */
async function tree(folder, { signal, again }) {
  const note = h('div');
  const deep = new URLSearchParams(location.search).has('deep');
  const isFolder = (/** @type {string} */ k) => !deep && k.endsWith('/') && k !== folder;
  /** @type {ReturnType<typeof list<string>>} */
  const keys = list({
    name: deep ? 'keys under this prefix' : 'keys',
    key: (k) => k,
    text: (k) => k.slice(folder.length),
    columns: [{ title: 'Kind', width: '6rem' }, { title: 'Name' }],
    row: (k) => [h('span.dim', null, isFolder(k) ? 'folder' : 'key'), h('strong', null, link(at(isFolder(k) ? k : `${k}/edit`), k.slice(folder.length) || '(folder key)'))],
    words: { kind: (k, value) => isFolder(k) === (value === 'folder') },
    filters: { kind: [['folder', 'folders'], ['key', 'keys']] },
    orders: { kind: (a, b) => Number(isFolder(b)) - Number(isFolder(a)) || (a < b ? -1 : 1), name: (a, b) => (a < b ? -1 : 1) },
    empty: 'No keys found, or you lack permission to list them.',
  });
  const separator = deep || ODD.test(folder) ? undefined : '/';
  live(`changes/keys/${around(folder)}`, { separator }, (all) => keys.show(names(all, folder, deep)), (error) => {
    replace(note, trouble(error), error.status === 403 && !error.expired && h('p', null, 'Listing this folder requires ', h('code', null, `key_prefix "${folder}" { policy = "list" }`), '. You can still open a key or folder by entering its name in the search box at the top.'));
  }, signal);
  const replica = await replicaNotice(folder, signal);
  const can = !replica && (await may('key', 'write', folder));
  const remove = guarded(note, async () => {
    const all = names(await found(read(`kv/${around(folder)}`, { keys: '' }), []), folder, true);
    if (!all.length) throw new Error(`Nothing to delete: there are no keys under ${folder} that your token can list.`);
    // Show no CLI command for unusual names: the CLI strips a leading slash, and would delete other keys.
    const command = ODD.test(folder) ? '' : ` CLI equivalent: consul kv delete -recurse ${quoted(folder)}`;
    const count = counted(all.length);
    confirmed(`Delete ${count}?`, `Everything under ${folder} will be deleted (${count}).${command}`, `Delete ${count}`, async () => {
      // Use a transaction: with a URL path, a redirect to the cleaned path would delete another folder.
      await transaction([{ Verb: 'delete-tree', Key: folder }]);
      go(at(above(folder)));
    });
  });
  /** Exports in the format of `consul kv export`. */
  const save = guarded(note, async () => {
    const answer = await found(ask(`kv/${around(folder)}`, { params: { recurse: '' } }), null);
    const all = /** @type {Entry[]} */ (answer ? parsed(await answer.text()) : []).filter((e) => e.Key.startsWith(folder));
    if (!all.length) throw new Error('No readable keys to export.');
    download(`${folder.replace(/\W+/g, '-') || 'keys'}.json`, written(all.map((e) => ({ key: e.Key, flags: e.Flags, value: e.Value || '' })), 2));
    replace(note, answer?.headers.has('X-Consul-Results-Filtered-By-ACLs') && h('p', null, 'The export is incomplete: it contains only the keys your token can read.'));
  });
  const file = chooser({ accept: '.json,application/json', hidden: true, 'aria-label': 'Import file' }, note, async (chosen) => {
    replace(note);
    const all = exported(await chosen.text());
    const lots = await planned(all);
    const old = lots.flat().filter((op) => op.Index).length;
    const [count, fresh] = [counted(all.length), counted(all.length - old)];
    confirmed(`Import ${count}?`, `${fresh} in ${chosen.name} ${all.length - old === 1 ? 'is' : 'are'} new. ${old ? `${counted(old)} will be overwritten.` : 'No keys will be overwritten.'}`, `Import ${count}`, async () => {
      try {
        // Remove each batch once it is written, so that a retry skips it.
        for (; lots.length; lots.shift()) await writeLot(lots[0]);
      } catch (error) {
        const done = all.length - lots.flat().length;
        const why = error instanceof Failure && error.status === 409 ? `Keys were modified after you selected the file. Select it again. ${error.text}` : error instanceof Error ? error.message : error;
        throw new Error(`${done ? `The import stopped after ${done} of ${count}.` : 'Nothing was imported.'} ${why}`, { cause: error });
      } finally {
        again();
      }
    });
  });
  const box = /** @type {HTMLInputElement} */ (h('input', { type: 'checkbox', checked: deep, change: () => {
    const query = new URLSearchParams(location.search);
    if (box.checked) query.set('deep', ''); else query.delete('deep');
    history.replaceState(null, '', `${location.pathname}?${query}`);
    again();
  } }));
  return {
    title: folder || 'Key/Value', stop: keys.stop,
    node: h('div', null, folder && crumbs(folder), h('h1', null, folder || 'Key/Value'), note,
      h('div.actions', null, can ? link(at(`${folder}create`), 'Create key') : replica || h('span.dim', null, `Writing here requires key_prefix "${folder}" = "write".`), can && folder && h('button.danger', { type: 'button', click: remove }, 'Delete folder'), can && !ODD.test(folder) && h('button', { type: 'button', click: () => showUndo(folder) }, 'Undo changes'), h('button', { type: 'button', click: save }, 'Export'), can && [file, h('button', { type: 'button', click: () => file.click() }, 'Import')], h('label.check', null, box, 'Include subfolders')), keys.node),
  };
}

/**
 * A file input that accepts the same file again, such as after a correction.
 * @param {Record<string, any>} props @param {Element} note @param {(file: File) => Promise<unknown>} work
 */
function chooser(props, note, work) {
  const field = /** @type {HTMLInputElement} */ (h('input', { type: 'file', ...props, change: guarded(note, async () => {
    const file = field.files?.[0];
    // Browsers fire no change event when the same file is chosen twice.
    field.value = '';
    if (file) await work(file);
  }) }));
  return field;
}

/** @param {Uint8Array} value */
const dump = (value) => [...value.slice(0, 512)].map((b, i) => b.toString(16).padStart(2, '0') + (i % 16 === 15 ? '\n' : ' ')).join('');

const LIVES = 'The key expires this long after it is saved, for example 30s or 12h.';
/** @param {string} [value] */
const lifetime = (value) => input('ttl', value, { placeholder: 'No expiry', pattern: '([0-9]+(ms|s|m|h))+' });
/** A key's remaining TTL. A write without a TTL makes the key permanent. @param {Entry} entry */
const left = ({ ExpirationTime }) => (ExpirationTime ? `${Math.max(1, Math.round((Date.parse(ExpirationTime) - Date.now()) / 1000))}s` : '');

const ENDS = /\r\n|\r|\n/g;
/**
 * Restores the line endings that a text area normalizes. Lines outside the edited range keep their endings; the rest use the first line's.
 * @param {string} edited @param {string} stored
 */
function withEnds(edited, stored) {
  const ends = stored.match(ENDS) || [];
  const [now, old] = [edited.split('\n'), stored.split(ENDS)];
  let [head, tail] = [0, 0];
  while (head < ends.length && now[head] === old[head]) head++;
  while (tail < ends.length - head && now.at(-1 - tail) === old.at(-1 - tail)) tail++;
  const after = now.length - 1 - tail;
  const mended = now.map((line, i) => line + (i === now.length - 1 ? '' : i < head ? ends[i] : i >= after ? ends[ends.length - now.length + 1 + i] : ends[0] ?? '\n')).join('');
  // A preserved \r followed by a new \n would merge into one line ending.
  return mended.replace(ENDS, '\n') === edited ? mended : edited;
}

/** Moves or copies a key atomically, without overwriting another. @param {Entry} entry */
function rename({ Key, Value, Flags, ModifyIndex: Index, Session, ExpirationTime }) {
  dialog('Move or copy', (close) => {
    const [name, note] = [input('to', Key, { required: true }), h('div')];
    const made = () => ({ Verb: 'cas', Key: name.value, Value: Value || '', Flags, Index: 0 });
    /** @param {object[]} more extra operations on the old key */
    const run = (...more) => guarded(note, async () => {
      await transaction([{ Verb: 'check-index', Key, Index }, made(), ...more]).catch(async (error) => {
        if (await get(name.value)) throw new Error(`Key ${name.value} already exists.`);
        if ((await get(Key))?.ModifyIndex !== Index) throw new Error('Conflict: this key was modified after you opened it. Reload to see the current version.');
        throw error;
      });
      close();
      go(at(`${name.value}/edit`));
    });
    const move = run({ Verb: 'delete', Key });
    return [h('form', { submit: (/** @type {SubmitEvent} */ event) => (event.preventDefault(), move()) }, field('New name', name),
      Session && h('p', null, 'The lock is not transferred to the new key.'), ExpirationTime && h('p', null, 'The TTL is not transferred to the new key.'), note,
      h('div.actions', null, h('button.main', { type: 'submit' }, 'Move'), h('button', { type: 'button', click: run() }, 'Copy'), h('button', { type: 'button', click: close }, 'Cancel')))];
  });
}

/** @param {string} key @param {import('../main.js').Context} context */
async function edit(key, { signal, again }) {
  const replica = await replicaNotice(key, signal);
  const can = !replica && (await may('key', 'write', key));
  const folder = key.slice(0, key.lastIndexOf('/') + 1);
  const there = await get(key, signal);
  const versions = !ODD.test(key) && h('button', { type: 'button', click: () => showHistory(key, can, again) }, 'History');
  if (!there && can) return create(key, signal, h('p.dim', null, `Key ${key} does not exist yet. `, versions));
  if (!there) throw new Error(`Key ${key} does not exist, or you lack permission to read it.`);
  let entry = there;
  const value = bytes(entry.Value);
  const shown = text(value);
  const note = h('div', { 'aria-live': 'polite' });
  const life = lifetime(left(entry));
  const code = shown === null ? null : await editor({ label: 'Value', text: shown, readOnly: !can, name: () => key }, signal);
  let unsaved = false;
  /** @param {Uint8Array<ArrayBuffer>} value */
  async function save(value) {
    replace(note);
    const ttl = life.value === life.defaultValue ? left(entry) : life.value;
    // Skip the write if nothing was edited, since a write may clear the TTL.
    const same = entry.ModifyIndex && life.value === life.defaultValue && base64(value) === (entry.Value || '');
    const written = same ? (await get(key))?.ModifyIndex === entry.ModifyIndex : await set(key, value, { index: entry.ModifyIndex, flags: entry.Flags, ttl });
    const now = written && (await get(key));
    // Adopt the stored version only if it has our value, since another client may have written right after us.
    if (now && (now.Value || '') === base64(value)) {
      unsaved = false;
      if (shown === null) return again();
      entry = now;
      life.value = life.defaultValue = left(entry);
      describe();
      return same ? saved(note, 'Nothing to save: the key is unchanged.') : saved(note);
    }
    await changed('Overwrite', () => save(value));
  }
  /** Shows a conflicting change of the key. @param {string} force the label of the override button @param {() => Promise<unknown>} work */
  async function changed(force, work) {
    const now = await get(key);
    const theirs = now ? text(bytes(now.Value)) ?? '(binary data)' : '(the key was deleted)';
    replace(note, overtaken('this key', theirs, force, () => ((entry = now || { ...entry, ModifyIndex: 0 }), work()), again));
  }
  async function drop() {
    const { ModifyIndex: Index } = entry;
    if (await unlessChanged(key, Index, [{ Verb: 'delete-cas', Key: key, Index }])) go(at(folder));
    else await changed('Delete anyway', drop);
  }
  const file = chooser({}, note, async (chosen) => save(new Uint8Array(await chosen.arrayBuffer())));
  const move = h('button', { type: 'button', click: () => (unsaved ? replace(note, trouble('Save your changes first: only the stored value is moved or copied.')) : rename(entry)) }, 'Move or copy');
  const fetched = h('button', { type: 'button', click: () => download(key.slice(folder.length) || 'value', bytes(entry.Value)) }, 'Download');
  const remove = h('button.danger', { type: 'button', click: () => confirmed('Delete this key?', key, 'Delete', drop) }, 'Delete');
  const unlock = entry.Session && h('button', { type: 'button', click: () => confirmed('Release this lock?', `Session ${entry.Session} will be invalidated. This affects every key it has locked.`, 'Release', async () => {
    await ask(`session/destroy/${entry.Session}`, { method: 'PUT' });
    again();
  }) }, 'Release lock');
  const about = h('div');
  const describe = () => replace(about, facts({ Flags: entry.Flags !== '0' && entry.Flags, Expires: entry.ExpirationTime && time(entry.ExpirationTime), 'Lock session': entry.Session && [entry.Session, ' ', unlock] }));
  describe();
  code?.area.addEventListener('input', () => (unsaved = true));
  return {
    title: key,
    node: h('form', { submit: (/** @type {SubmitEvent} */ event) => event.preventDefault() }, crumbs(key), h('h1', null, key.slice(folder.length) || key, copy(key, 'Copy key')), !can && (replica || h('p.dim', null, `Read-only. Editing requires key "${key}" = "write".`)), about,
      !code ? [h('p', null, `Binary value, ${quantity(value.length, 'bytes')}. Hex preview:`), h('pre', { tabindex: '0', 'aria-label': 'Hex preview' }, dump(value)), can && field('Replace with a file', file)] : code.node, can && field('TTL', life, LIVES), note,
      h('div.actions', null, can && code && h('button.main', { type: 'button', click: guarded(note, () => save(new TextEncoder().encode(withEnds(code.area.value, text(bytes(entry.Value)) ?? '')))) }, 'Save'), fetched, versions, can && [move, remove])),
  };
}

/** @param {string} start the prefix of the new key @param {AbortSignal} signal @param {HTMLElement} [why] the reason to show for creating a key */
async function create(start, signal, why) {
  const life = lifetime();
  const key = input('key', start, { required: true });
  const note = h('div');
  const code = await editor({ label: 'Value', text: '', name: () => key.value }, signal);
  key.addEventListener('input', code.refresh);
  /** @param {SubmitEvent} event */
  async function submit(event) {
    event.preventDefault();
    try {
      const made = await set(key.value, new TextEncoder().encode(code.area.value), { index: 0, ttl: life.value });
      if (!made) return replace(note, trouble('A key with this name already exists.'), link(at(`${key.value}/edit`), `Open ${key.value}`));
      go(at(key.value.endsWith('/') ? key.value : `${key.value}/edit`));
    } catch (error) {
      replace(note, trouble(error));
    }
  }
  return { title: 'Create key', node: h('div', null, crumbs(start), h('h1', null, 'Create key'), why, h('form', { submit }, field('Key', key, 'End the name with / to create a folder.'), h('strong', null, 'Value'), code.node, field('TTL', life, LIVES), note, h('div.actions', null, h('button.main', { type: 'submit' }, 'Create')))) };
}

/** @param {import('../main.js').Context} context */
export async function show(context) {
  // Consul's UI links to `folder//create` for a new key in `folder/`.
  const { rest } = context;
  const named = (rest.at(-1) === 'create' && rest.at(-2) === '' ? rest.filter((_, i) => i !== rest.length - 2) : rest).join('/');
  const path = new URLSearchParams(location.search).get('at') ?? named;
  if (path.endsWith('/edit')) return edit(path.slice(0, -5), context);
  if (path === 'create' || path.endsWith('/create')) return create(path.slice(0, -6), context.signal);
  if (path && !path.endsWith('/')) {
    go(at(`${path}/`), true);
    return { title: path, node: h('div') };
  }
  return tree(path, context);
}
