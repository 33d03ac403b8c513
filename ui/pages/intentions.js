// @ts-check
/** The list and editor of intentions. */

import { encode, go, link } from '../address.js';
import { Failure, ask, live, may, read, scope, settings } from '../api.js';
import { confirmed, field, h, heading, input, mark, overtaken, quantity, replace, select, trouble } from '../dom.js';
import { list } from '../list.js';

/** @typedef {{ SourceName: string, SourceNS: string, SourcePartition?: string, SourcePeer?: string, SourceSamenessGroup?: string, DestinationNS?: string, DestinationName: string, Action: string, Permissions?: any[], Precedence: number, Description?: string }} Intention */
/** @typedef {{ Name: string, Namespace?: string, Partition?: string, Peer?: string, SamenessGroup?: string }} Service */
/** @typedef {Service & { Action?: string, Permissions?: any[], Description?: string, LegacyID?: string, LegacyMeta?: object }} Source a source in the destination's entry */
/** @typedef {Service & { Kind: string, Sources: Source[], DryRunSources?: Source[], ModifyIndex: number }} Entry */

/** The default namespace and partition for unqualified names. */
const here = () => ({ Namespace: scope.namespace || 'default', Partition: scope.partition || settings.LocalPartition || 'default' });

/** Parses `name`, `namespace/name` or `partition/namespace/name`, or a name after `peer:name/` or `sameness-group:name/`. @param {string} text @returns {Required<Service>} */
function service(text) {
  const [, Peer = '', SamenessGroup = '', path] = /^(?:peer:([^/]*)\/|sameness-group:([^/]*)\/)?(.*)$/s.exec(text.trim()) || [];
  const [Name, Namespace = here().Namespace, Partition = here().Partition] = path.split('/').reverse();
  return { Name, Namespace, Partition, Peer, SamenessGroup };
}

/** Formats a service as its shortest unambiguous name. @param {Service} of */
function called({ Name, Namespace = 'default', Partition = 'default', Peer, SamenessGroup }) {
  const own = here();
  const prefix = Peer ? `peer:${Peer}/` : SamenessGroup ? `sameness-group:${SamenessGroup}/` : '';
  const path = !prefix && Partition !== own.Partition ? [Partition, Namespace, Name] : Namespace !== own.Namespace ? [Namespace, Name] : [Name];
  return prefix + path.join('/');
}

/** @param {string} id `source:destination`, or the long form of older links */
function pair(id) {
  const parts = id.split(':');
  if (parts.length < 6) return [id.slice(0, id.lastIndexOf(':')), parts.at(-1) || ''];
  const [first, Namespace, Name, Partition, ...to] = parts.slice(-6);
  const source = parts[0] === 'peer' ? { Name, Namespace, Peer: first } : { Name, Namespace, Partition: first || undefined };
  return [called(source), called({ Name: to[1], Namespace: to[0], Partition: Partition || undefined })];
}

/** @param {Intention} i */
export const from = (i) => called({ Name: i.SourceName, Namespace: i.SourceNS, Partition: i.SourcePartition, Peer: i.SourcePeer, SamenessGroup: i.SourceSamenessGroup });

/** @param {Intention} i */
export const destinationOf = (i) => (i.DestinationNS === '*' ? '*/*' : i.DestinationName);

/** The query parameters for a destination's entry. Writes go to the primary datacenter, so check-and-set must read from there. @param {Required<Service>} to */
const owner = (to) => ({ dc: settings.PrimaryDatacenter || undefined, ns: to.Namespace, partition: to.Partition });

/**
 * Loads a destination's intentions entry, and finds the source for `caller`.
 * @param {string} caller @param {string} to @param {AbortSignal} [signal]
 * @returns {Promise<{ entry: Entry, old: Source | null }>}
 */
async function stored(caller, to, signal) {
  const [source, destination] = [service(caller), service(to)];
  const { Name, Namespace, Partition } = destination;
  const entry = await read(`config/service-intentions/${encode(Name)}`, owner(destination), signal).catch((error) => {
    if (error instanceof Failure && error.status === 404) return { Kind: 'service-intentions', Name, Namespace, Partition, Sources: [], ModifyIndex: 0 };
    throw error;
  });
  // The editor changes only enforced sources, so move dry-run ones to `DryRunSources`. Fields that it omits are deleted.
  if (entry.DryRun) Object.assign(entry, { DryRun: undefined, DryRunSources: entry.Sources, Sources: [] });
  entry.Sources ??= [];
  delete entry.Meta?.['praetor-fields'];
  const meant = (/** @type {Source} */ s) => s.Name.toLowerCase() === source.Name.toLowerCase() && (s.Peer || '') === source.Peer && (s.SamenessGroup || '') === source.SamenessGroup
    && (s.Namespace || Namespace) === source.Namespace && (Boolean(source.Peer || source.SamenessGroup) || (s.Partition || Partition) === source.Partition);
  return { entry, old: entry.Sources.find(meant) ?? null };
}

/** @param {Source | null} a @param {Source | null} b */
const same = (a, b) => JSON.stringify(a) === JSON.stringify(b);

/**
 * Changes one intention, unless it was modified after the user loaded it. The destination's other intentions are preserved.
 * @param {string} caller @param {string} to @param {Source | null} seen
 * @param {Partial<Source> | null} next the new value; `null` deletes it
 * @returns {Promise<{ now: Source | null } | null>} the conflicting version, if any
 */
async function change(caller, to, seen, next) {
  const [source, destination] = [service(caller), service(to)];
  for (let attempt = 0; attempt < 10; attempt++) {
    const { entry, old } = await stored(caller, to);
    if (!same(old, seen)) return { now: old };
    const { Name, Namespace, Partition, Peer, SamenessGroup } = source;
    const fresh = { Name, Namespace: Namespace === destination.Namespace && Namespace !== '*' ? undefined : Namespace, Partition: Peer || SamenessGroup || Partition === destination.Partition ? undefined : Partition, Peer: Peer || undefined, SamenessGroup: SamenessGroup || undefined };
    const others = entry.Sources.filter((s) => s !== old);
    const Sources = !next ? others : old ? entry.Sources.map((s) => (s === old ? { ...old, ...next } : s)) : [...others, { ...fresh, ...next }];
    const params = { ...owner(destination), cas: String(entry.ModifyIndex) };
    const answer = await (Sources.length || entry.DryRunSources?.length
      // Omit the hash, which the server computes and a JavaScript number cannot hold exactly.
      ? ask('config', { method: 'PUT', params, body: { ...entry, Sources, Hash: undefined } })
      : ask(`config/service-intentions/${encode(destination.Name)}`, { method: 'DELETE', params }));
    if (await answer.json()) return null;
  }
  throw new Error(`Too many concurrent changes to the intentions for ${to}. Nothing was saved; try again.`);
}

/** Sets an intention's action, preserving its other fields. @param {string} caller @param {string} to @param {'allow' | 'deny'} Action */
export async function setAction(caller, to, Action) {
  const { old } = await stored(caller, to);
  if (old?.Permissions) throw new Error(`${caller} → ${to} now has L7 permissions. Edit the intention instead.`);
  const body = { Action, Description: old?.Description };
  // Only the by-ID endpoint preserves the ID and metadata of a legacy intention.
  await (old?.LegacyID
    ? ask(`connect/intentions/${old.LegacyID}`, { method: 'PUT', body: { ...body, SourceName: caller, ...(to === '*/*' ? { DestinationNS: '*', DestinationName: '*', SourceNS: old.Namespace, SourceName: old.Name } : { DestinationName: to }), Meta: old.LegacyMeta } })
    : ask('connect/intentions/exact', { method: 'PUT', params: { source: caller, destination: to }, body }));
}

/** @param {Intention} i */
const word = (i) => (i.Permissions ? 'app-aware' : i.Action);

/** @param {Intention} i */
export const actionMark = (i) => (i.Permissions ? mark('warning', quantity(i.Permissions.length, 'L7 permissions')) : mark(i.Action === 'allow' ? 'passing' : 'critical', i.Action));

/** @param {import('../main.js').Context} context */
async function all({ signal, again }) {
  const note = h('div');
  const can = await may('intention', 'write', '*');
  /** @type {ReturnType<typeof list<Intention>>} */
  const rows = list({
    name: 'intentions',
    key: (i) => `${from(i)}:${destinationOf(i)}`,
    text: (i) => `${from(i)} ${destinationOf(i)} ${i.Description || ''}`,
    columns: [{ title: 'Action', width: '12rem' }, { title: 'Source → destination' }, { title: 'Precedence', width: '10rem' }, { title: 'Description', width: '30%' }],
    row: (i) => [actionMark(i),
      h('strong', null, link(`intentions/${encode(`${from(i)}:${destinationOf(i)}`)}`, `${from(i)} → ${destinationOf(i)}`)), h('span.dim', null, h('span.narrow', null, 'precedence '), i.Precedence), h('span.dim', null, i.Description)],
    words: { access: (i, value) => word(i) === value },
    filters: { access: [['allow', 'allow'], ['deny', 'deny'], ['app-aware', 'app aware']] },
    orders: { precedence: (a, b) => b.Precedence - a.Precedence || (a.SourceName < b.SourceName ? -1 : 1), source: (a, b) => (a.SourceName < b.SourceName ? -1 : 1), destination: (a, b) => (a.DestinationName < b.DestinationName ? -1 : 1) },
  });
  const deny = h('button', { type: 'button', hidden: true, click: () => confirmed('Deny by default?', 'Connections between services will be denied unless a more specific intention allows them. This applies to new connections immediately.', 'Deny by default', async () => {
    await setAction('*', '*', 'deny');
    again();
  }) }, 'Deny by default');
  const usual = h('span');
  let latest = 0;
  /** The intentions that the shown default was checked for; `null` if it is unknown. @type {string | null} */
  let checked = null;
  /** @param {Intention[]} intentions */
  async function showDefault(intentions) {
    const wildcards = JSON.stringify(intentions.filter((i) => i.SourceName === '*' && i.DestinationName === '*'));
    if (wildcards === checked) return;
    checked = wildcards;
    const own = ++latest;
    // No service has this name, so only a wildcard intention or the default policy can decide.
    const found = await read('connect/intentions/check', { source: '-', destination: '-' }, signal).catch(() => null);
    if (own !== latest) return;
    if (!found) checked = null;
    deny.hidden = found?.Allowed === false;
    replace(usual, found && `Connections that match no intention for their source or destination are ${found.Allowed ? 'allowed' : 'denied'}.`);
  }
  live('connect/intentions', {}, (found, filtered) => (rows.show(found, filtered), showDefault(found)), (error) => replace(note, trouble(error)), signal);
  return {
    title: 'Intentions', stop: rows.stop,
    node: h('div', null, heading('Intentions', link('intentions/create', 'Create intention'), can ? deny : h('span.dim', null, 'Requires intentions = "write" for the destination.')),
      h('p.dim', null, 'The matching intention with the highest precedence applies. An exact name outranks a wildcard (*), and the destination outranks the source. ', usual), note, rows.node),
  };
}

/** @param {any} permission */
const shownPermission = (permission) => JSON.stringify(permission, null, 2);

/** @param {Source} source */
const said = (source) => [source.Permissions ? shownPermission(source.Permissions) : source.Action, source.Description].filter(Boolean).join('\n');

/** Loads one intention. This also works if the token can read only the source's intentions, or the primary datacenter is down. @param {string} caller @param {string} to @param {AbortSignal} signal */
async function seen(caller, to, signal) {
  try {
    return (await stored(caller, to, signal)).old;
  } catch {
    return /** @type {Promise<Source>} */ (read('connect/intentions/exact', { source: caller, destination: to }, signal));
  }
}

/** @param {import('../main.js').Context} context @param {string} id */
async function edit({ signal, again }, id) {
  const query = new URLSearchParams(location.search);
  const [caller, to] = id === 'create' ? [query.get('source') || '', query.get('destination') || ''] : pair(id);
  const old = id === 'create' ? null : await seen(caller, to, signal);
  const services = await read('catalog/services', {}, signal).catch(() => ({}));
  const names = h('datalist', { id: 'names' }, ['*', ...Object.keys(services)].map((name) => h('option', { value: name })));
  const [source, destination] = [input('source', caller, { required: true, list: 'names', readonly: Boolean(old) }), input('destination', to, { required: true, list: 'names', readonly: Boolean(old) })];
  const action = select('action', [['allow', 'Allow'], ['deny', 'Deny'], ['permissions', 'Application aware (L7 permissions)']], old?.Permissions ? 'permissions' : old?.Action || 'allow');
  const permissions = /** @type {HTMLTextAreaElement} */ (h('textarea', { rows: 12, spellcheck: 'false' }));
  const example = shownPermission([{ Action: 'allow', HTTP: { PathPrefix: '/', Methods: ['GET'] } }]);
  permissions.placeholder = example;
  permissions.value = old?.Permissions ? shownPermission(old.Permissions) : old ? '' : example;
  const rules = field('Permissions', permissions, 'JSON. The first matching permission applies; unmatched requests follow the default policy. Conditions other than IPs, Ports and MutualTLS need HTTP.');
  const look = () => (rules.hidden = action.value !== 'permissions');
  action.addEventListener('change', look);
  look();
  const description = input('description', old?.Description || '');
  // Always allow creating: a token may have write access to one service only, so the server authorizes the entered destination.
  const [note, can] = [h('div'), !old || (await may('intention', 'write', to))];
  /** @param {Source | null} before @param {Partial<Source> | null} next @param {string} force the label of the override button */
  async function save(before, next, force) {
    const other = await change(source.value, destination.value, before, next);
    if (!other || (!next && !other.now)) return go('intentions');
    const { now } = other;
    if (!before && now) return replace(note, trouble(`An intention for ${source.value} → ${destination.value} already exists: ${said(now)}`), link(`intentions/${encode(`${source.value}:${destination.value}`)}`, 'View intention'));
    replace(note, overtaken('this intention', now ? said(now) : '(the intention was deleted)', force, () => save(now, next, force), again));
  }
  /** @param {SubmitEvent} event */
  async function submit(event) {
    event.preventDefault();
    try {
      const decided = action.value === 'permissions' ? { Permissions: JSON.parse(permissions.value), Action: undefined } : { Action: action.value, Permissions: undefined };
      await save(old, { ...decided, Description: description.value || undefined }, 'Overwrite');
    } catch (error) {
      replace(note, trouble(error instanceof SyntaxError ? `Permissions are not valid JSON: ${error.message}` : error));
    }
  }
  const remove = h('button.danger', { type: 'button', click: () => confirmed('Delete this intention?', `The next matching intention, or the default policy, will apply to ${caller} → ${to}.`, 'Delete', () => save(old, null, 'Delete anyway')) }, 'Delete');
  const title = old ? `${caller} → ${to}` : 'Create intention';
  return {
    title,
    node: h('div', null, h('p.crumbs', null, link('intentions', 'Intentions')), h('h1', null, title), names,
      h('form', { submit }, field('Source', source, 'A service name, or * for all services. Use namespace/service for another namespace, peer:name/service for a peer, or sameness-group:name/service for a sameness group.'), field('Destination', destination, 'A service name, or * for all services.'), field('Action', action), rules, field('Description', description), note,
        h('div.actions', null, can ? [h('button.main', { type: 'submit' }, 'Save'), old && remove] : h('span.dim', null, `Editing requires intentions = "write" for ${to}.`)))),
  };
}

/** @param {import('../main.js').Context} context */
export const show = (context) => (context.rest[0] ? edit(context, context.rest.join('/')) : all(context));
