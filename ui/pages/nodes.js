// @ts-check
/** The list of nodes, and a node's detail page. */

import { encode, go, href, link, service } from '../address.js';
import { ask, live, may, optional, read } from '../api.js';
import { confirmed, copy, facts, h, mark, quantity, replace, table, tagLine, trouble, worse } from '../dom.js';
import { list } from '../list.js';
import { outputs, renew, worst } from './service.js';
import { any, bothWays, linked, steady } from './services.js';

/** @typedef {{ Node: string, Address: string, Meta: Record<string, string> | null, health: string }} Row */

/** @param {AbortSignal} signal */
function all(signal) {
  const note = h('div');
  /** @type {ReturnType<typeof list<Row>>} */
  const rows = list({
    name: 'nodes',
    key: (n) => n.Node,
    text: (n) => [n.Node, n.Address, ...Object.entries(n.Meta || {}).flat()].join(' '),
    columns: [{ title: 'Health', width: '7.5rem' }, { title: 'Node' }, { title: 'Address', width: '28%' }, { title: 'Version', width: '14%' }],
    row: (n) => [mark(n.health), h('strong', null, link(`nodes/${encode(n.Node)}`, n.Node)), h('span', null, n.Address, copy(n.Address, 'Copy address')), h('span.dim', null, n.Meta?.['consul-version'])],
    words: { status: any((n, value) => n.health === value), version: any((n, value) => n.Meta?.['consul-version'] === value) },
    filters: linked({ status: [['critical', 'critical'], ['warning', 'warning'], ['passing', 'passing']], version: [] }),
    orders: bothWays({ health: (a, b) => worse(b.health) - worse(a.health) || (a.Node < b.Node ? -1 : 1), name: (a, b) => (a.Node < b.Node ? -1 : 1) }),
  });
  /** @type {Row[]} */
  let nodes = [];
  /** @type {Map<string, string>} */
  let bad = new Map();
  let part = false;
  const same = steady((/** @type {Row} */ n) => n.Node);
  const show = () => rows.show(same(nodes.map((n) => ({ ...n, health: bad.get(n.Node) || 'passing' }))), part);
  const fail = (/** @type {unknown} */ error) => replace(note, trouble(error));
  live('catalog/nodes', {}, (found, filtered) => (([nodes, part] = [found, filtered]), show()), fail, signal);
  // A node's status is that of its worst check, as on its detail page.
  live('internal/ui/failing', {}, (checks) => {
    bad = new Map();
    for (const c of checks) if (worse(c.Status) > worse(bad.get(c.Node) || 'passing')) bad.set(c.Node, c.Status);
    show();
  }, fail, signal);
  return { title: 'Nodes', node: h('div', null, h('h1', null, 'Nodes'), note, rows.node), stop: rows.stop };
}

/** @typedef {{ ID: string, Service: string, Port?: number, Tags?: string[], Proxy?: { DestinationServiceID?: string }, health: string }} Instance */

/**
 * Gives each instance the status of the worst check of itself, its sidecar and its node.
 * @param {{ Services: Omit<Instance, 'health'>[], Checks: import('./service.js').Check[] }} node @returns {Instance[]}
 */
function withHealth({ Services, Checks }) {
  const served = new Map(Services.map((s) => [s.ID, s.Proxy?.DestinationServiceID]));
  /** By instance; `''` for the node. @type {Map<string, string>} */
  const bad = new Map();
  const of = (/** @type {string} */ id) => bad.get(id) ?? 'passing';
  for (const { ServiceID, Status } of Checks) {
    for (const id of [ServiceID, served.get(ServiceID) || ServiceID]) if (worse(Status) > worse(of(id))) bad.set(id, Status);
  }
  return Services.map((s) => ({ ...s, health: worse(of('')) > worse(of(s.ID)) ? of('') : of(s.ID) }));
}

/** A virtualized list, since a node of external services may have thousands of instances. @returns {ReturnType<typeof list<Instance>>} */
const instanceList = () => list({
  name: 'instances',
  key: (s) => s.ID,
  text: (s) => [s.Service, s.ID, s.Port, ...(s.Tags || [])].join(' '),
  columns: [{ title: 'Health', width: '7.5rem' }, { title: 'Service' }, { title: 'ID' }, { title: 'Port', width: '5rem' }, { title: 'Tags', width: '30%' }],
  row: (s) => [mark(s.health), h('strong', null, service(s.Service)), h('span.dim', null, s.ID), s.Port, tagLine(s.Tags || [], href(`services/${encode(s.Service)}/tags`))],
  words: { status: (s, value) => s.health === value },
  orders: { health: (a, b) => worse(b.health) - worse(a.health) || (a.Service < b.Service ? -1 : 1), service: (a, b) => (a.Service < b.Service ? -1 : 1), port: (a, b) => (a.Port ?? 0) - (b.Port ?? 0) },
});

/** The round-trip time in milliseconds, estimated from network coordinates. @param {any} a @param {any} b */
function distance(a, b) {
  const flat = Math.sqrt(a.Vec.reduce((/** @type {number} */ sum, /** @type {number} */ x, /** @type {number} */ i) => sum + (x - b.Vec[i]) ** 2, 0)) + a.Height + b.Height;
  return 1000 * Math.max(flat + a.Adjustment + b.Adjustment, 0) || flat * 1000;
}

/** @param {any} session @param {string} name @param {() => void} again */
const release = (session, name, again) => h('button', { type: 'button', click: () => confirmed('Invalidate this session?', `Keys locked by ${session.Name || session.ID} on ${name} will be released or deleted, depending on the session's behavior.`, 'Invalidate', async () => {
  await ask(`session/destroy/${session.ID}`, { method: 'PUT' });
  again();
}) }, 'Invalidate');

/** @param {import('../main.js').Context} context */
export async function show({ rest, signal, again }) {
  if (!rest[0]) return all(signal);
  const name = rest[0];
  const [places, locks] = await Promise.all([
    optional(read('coordinate/nodes', {}, signal), []), optional(read(`session/node/${encode(name)}`, {}, signal), []),
  ]);
  const own = places.find((/** @type {any} */ p) => p.Node === name);
  const times = own ? places.filter((/** @type {any} */ p) => p !== own).map((/** @type {any} */ p) => [p.Node, distance(own.Coord, p.Coord)]).sort((/** @type {any} */ a, /** @type {any} */ b) => a[1] - b[1]) : [];
  const [can, sees] = await Promise.all([may('node', 'write', name), may('session', 'read', name)]);
  const remove = (/** @type {any} */ found) => h('button.danger', { type: 'button', click: () => confirmed(`Deregister ${name}?`, `${name} and its ${quantity(found.Services.length, 'services')} will be removed from the catalog. If its agent is still running, it will register them again.`, 'Deregister', async () => {
    await ask('catalog/deregister', { method: 'PUT', body: { Node: name } });
    go('nodes');
  }) }, 'Deregister node');
  const gone = (/** @type {any} */ found) => found.Checks.find((/** @type {any} */ c) => c.CheckID === 'serfHealth')?.Status !== 'passing';
  const summary = (/** @type {any} */ found) => [h('p', null, mark(worst(found.Checks)), ' ', found.Address, copy(found.Address, 'Copy address')),
    facts({ ID: found.ID, Metadata: Object.entries(found.Meta || {}).map(([k, v]) => `${k}=${v}`).join(', ') })];
  const details = (/** @type {any} */ found) => [h('h2', null, 'Health checks'), outputs(found.Checks),
    h('h2', null, 'Lock sessions'), locks.length ? table(['Name', 'ID', 'Behavior', 'TTL', 'Action'], locks.map((/** @type {any} */ s) => [s.Name, s.ID, s.Behavior, s.TTL, release(s, name, again)]), `Lock sessions on ${name}`) : h('p.dim', null, sees ? 'No sessions on this node.' : `Viewing sessions on this node requires session "${name}" = "read".`),
    times.length > 0 && [h('h2', null, 'Round-trip times'), table(['Node', 'RTT (ms)'], times.slice(0, 50).map((/** @type {any} */ t) => [t[0], t[1].toFixed(2)]), `Round-trip times from ${name}`)],
    gone(found) && can && h('p', null, remove(found))];
  const instances = instanceList();
  const same = steady((/** @type {Instance} */ s) => s.ID);
  const [above, below] = [h('div'), h('div')];
  const body = h('div', null, above, h('h2', null, 'Service instances'), instances.node, below);
  live(`internal/ui/node/${encode(name)}`, {}, (found) => {
    renew(above, summary(found));
    instances.show(same(withHealth(found)));
    renew(below, details(found));
  }, (error) => replace(body, trouble(error)), signal);
  return { title: name, node: h('div', null, h('p.crumbs', null, link('nodes', 'Nodes')), h('h1', null, name), body), stop: instances.stop };
}
