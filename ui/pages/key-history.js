// @ts-check
/** The versions of a key, with a diff and a revert for each, and the revert of a whole folder. */

import { encodeKey } from '../address.js';
import { Failure, ask, read } from '../api.js';
import { confirmed, copy, dialog, field, guarded, h, input, quantity, replace, table, time } from '../dom.js';

/** @typedef {{ Index: number, Deleted: boolean, Size: number, Time?: string, AccessorID?: string }} Version */

/** The maximum number of versions in the table. The CLI lists all. */
const SHOWN = 100;

/** A unified diff with its added and removed lines coloured. @param {string} diff */
function coloured(diff) {
  const lines = diff.replace(/\n$/, '').split('\n');
  // The names of the two versions precede the first hunk, and also start with - and +.
  const first = lines.findIndex((line) => line.startsWith('@@'));
  const tag = (/** @type {string} */ line, /** @type {number} */ at) => (first < 0 || at < first ? 'span.dim' : { '+': 'ins', '-': 'del', '@': 'span.dim' }[line[0]] ?? 'span');
  return h('pre.diff', { tabindex: '0', role: 'group', 'aria-label': 'Difference' }, lines.map((line, at) => h(tag(line, at), null, line)));
}

/** @param {string} accessor */
const token = (accessor) => h('span.token', null, h('code', { title: accessor }, `${accessor.slice(0, 8)}…`), copy(accessor, 'Copy accessor ID'));

/** @param {string} key */
const noHistory = (key) => [
  h('p', null, 'No history is kept for this key. To keep its future versions, enable the history of a prefix:'),
  h('pre', null, `praetor kv history enable '${(key.slice(0, key.lastIndexOf('/') + 1) || key).replaceAll("'", "'\\''")}'`),
];

/**
 * @param {string} key @param {boolean} writable
 * @param {() => void} reverted called after a revert
 */
export function showHistory(key, writable, reverted) {
  const path = encodeKey(key);
  dialog(`History of ${key}`, (close) => {
    const [list, detail, action] = [h('div.versions'), h('div', { 'aria-live': 'polite' }), h('span')];

    /** @param {Version} version @param {Version} current */
    async function revert(version, current) {
      const params = { to: String(version.Index), cas: String(current.Deleted ? 0 : current.Index) };
      const done = await (await ask(`kv-history/revert/${path}`, { method: 'PUT', params })).json();
      if (!done) throw new Error('Conflict: this key was modified after you opened its history. Nothing was reverted.');
      close();
      reverted();
    }

    /** Asks first, unless the key is deleted and so has no value to lose. @param {Version} version @param {Version} current */
    async function offer(version, current) {
      if (current.Deleted) return revert(version, current);
      const effect = version.Deleted ? `${key} will be deleted, as it was at index ${version.Index}.` : `The current value of ${key} will be replaced with that of index ${version.Index}.`;
      confirmed('Revert this key?', `${effect} Its watchers see the change immediately.`, 'Revert', () => revert(version, current));
    }

    /** Shows what a revert would change. @param {Version} version @param {Version} current */
    async function compare(version, current) {
      replace(action);
      const params = { from: String(current.Index), to: String(version.Index) };
      const diff = await (await ask(`kv-history/diff/${path}`, { params })).text();
      replace(detail, diff ? [h('h3', null, `What a revert to index ${version.Index} changes`), coloured(diff)] : h('p', null, 'This version equals the current one.'));
      replace(action, diff && writable && h('button.danger', { type: 'button', click: guarded(detail, () => offer(version, current)) }, 'Revert to this version'));
      detail.scrollIntoView({ block: 'nearest' });
    }

    guarded(list, async () => {
      /** @type {Version[] | null} */
      const versions = await read(`kv-history/versions/${path}`).catch((error) => {
        // The API's status for a key outside all prefixes with a history.
        if (error instanceof Failure && error.status === 400) return null;
        throw error;
      });
      if (!versions) return replace(list, noHistory(key));
      const rows = versions.slice(0, SHOWN).map((version, at) => [
        String(version.Index),
        version.Time ? time(version.Time) : 'unknown',
        version.AccessorID ? token(version.AccessorID) : '',
        version.Deleted ? 'deleted' : quantity(version.Size, 'bytes'),
        at ? h('button', { type: 'button', click: guarded(detail, () => compare(version, versions[0])) }, 'Compare') : 'current',
      ]);
      replace(list, rows.length ? table(['Index', 'Written', 'Token', 'Value', 'Action'], rows, 'Versions') : h('p', null, 'No versions are on record.'),
        versions.length > SHOWN && h('p.dim', null, `Showing the newest ${SHOWN} of ${versions.length} versions.`));
    })();
    return [h('div.content', null, list, detail), h('div.actions', null, h('button', { type: 'button', click: close }, 'Close'), action)];
  }).classList.add('history');
}

/** @typedef {{ Index: number, Earliest: boolean, Complete: boolean, Restored: string[], Deleted: string[], Forgotten: string[], Failed: { Key: string, Error: string }[] }} Reverted */

/** What a revert would change, or has changed, and what it leaves. @param {Reverted} result @param {boolean} isDone */
function outcome({ Index, Earliest, Complete, Restored, Deleted, Forgotten, Failed }, isDone) {
  const [restored, deleted] = [Restored, Deleted].map((keys) => quantity(keys.length, 'keys'));
  const rows = [
    ...Failed.map((one) => [one.Key, `not reverted: ${one.Error}`]),
    ...Forgotten.map((key) => [key, 'no longer in the history']),
    ...Deleted.map((key) => [key, 'delete']),
    ...Restored.map((key) => [key, 'restore']),
  ];
  return [
    h('p', null, isDone ? `Restored ${restored} and deleted ${deleted}.` : `Returning to index ${Index} restores ${restored} and deletes ${deleted}.`),
    Failed.length + Forgotten.length > 0 && h('p.trouble', null, `${quantity(Failed.length + Forgotten.length, 'keys')} ${isDone ? 'could not' : 'cannot'} be reverted.`),
    Earliest && h('p', null, 'No write at or before that time is on record, so the earliest known state is used.'),
    !Complete && h('p.trouble', null, 'The history does not reach that far for all keys. Deleted ones may be missing from this list.'),
    rows.length > 0 && table(['Key', 'Change'], rows.slice(0, SHOWN), 'Changes'),
    rows.length > SHOWN && h('p.dim', null, `Showing ${SHOWN} of ${rows.length} keys.`),
  ];
}

/** Returns the keys of a folder to an earlier state, after a preview. @param {string} folder */
export function showUndo(folder) {
  dialog(`Undo changes in ${folder || 'all keys'}`, (close) => {
    const detail = h('div', { 'aria-live': 'polite' });
    // A preview holds only for the input that it was made for.
    const clear = () => replace(detail);
    const at = input('at', new Date(Date.now() - 5 * 60000).toISOString().replace(/\.\d+/, ''), { input: clear });
    const deletedOnly = input('deleted-only', '', { type: 'checkbox', checked: true, change: clear });

    /** @param {Record<string, string>} params @returns {Promise<Reverted>} */
    const revert = async (params) =>
      (await ask(`kv-history/revert/${encodeKey(folder)}`, { method: 'PUT', params: { recurse: '', 'deleted-only': String(deletedOnly.checked), ...params } })).json();

    async function preview() {
      const plan = await revert({ at: at.value.trim(), 'dry-run': '' });
      const count = plan.Restored.length + plan.Deleted.length;
      const apply = guarded(detail, async () => {
        replace(detail, h('p', null, 'Reverting…'));
        replace(detail, outcome(await revert({ at: String(plan.Index) }), true));
      });
      replace(detail, outcome(plan, false), count > 0 && h('button.danger', { type: 'button', click: apply }, `Revert ${quantity(count, 'keys')}`));
    }

    return [
      field('Return to', at, 'A time or an index. The folder must have a history.'),
      h('label', null, deletedOnly, ' Only bring back deleted keys'),
      detail,
      h('div.actions', null, h('button', { type: 'button', click: guarded(detail, preview) }, 'Preview'), h('button', { type: 'button', click: close }, 'Close')),
    ];
  });
}
