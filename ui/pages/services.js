// @ts-check
/** The list of services, and the entry to a service's page. */

import { encode, href, service } from '../address.js';
import { live, scope } from '../api.js';
import { h, mark, replace, tagLine, trouble, worse } from '../dom.js';
import { list } from '../list.js';

/**
 * @typedef {object} Service a row of the service list
 * @property {string} Name
 * @property {string} [Kind]
 * @property {number} Instances
 * @property {number} Passing
 * @property {number} [Warning]
 * @property {boolean} [Mesh]
 * @property {string[]} [Tags]
 * @property {string[]} [Sources]
 * @property {string} [Peer] that it is imported from
 * @property {boolean} [Stale] the peering is not active, so its health is not known
 */

/** A service's health, counting each instance by its worst check. @param {Service} s */
export const health = (s) =>
  !s.Instances || s.Stale ? 'none' : s.Passing === s.Instances ? 'passing' : s.Passing + (s.Warning || 0) === s.Instances ? 'warning' : 'critical';

/**
 * Reuses the previous object for each unchanged item, so that its row and focus are kept.
 * @template T
 * @param {(item: T) => string} key
 */
export function steady(key) {
  /** @type {Map<string, { text: string, item: T }>} */
  let known = new Map();
  return (/** @type {T[]} */ items) => {
    const now = new Map(items.map((item) => {
      const [name, text] = [key(item), JSON.stringify(item)];
      const old = known.get(name);
      return [name, old?.text === text ? old : { text, item }];
    }));
    known = now;
    return [...now.values()].map(({ item }) => item);
  };
}

/**
 * Extends a list's filters with any extras in the URL: multiple values, or a filter that is not normally offered.
 * @param {Record<string, [string, string][]>} filters
 */
export function linked(filters) {
  const query = new URLSearchParams(location.search);
  const more = Object.entries(filters).map(([name, values]) => {
    const wanted = query.get(name);
    return /** @type {const} */ ([name, !wanted || values.some(([value]) => value === wanted) ? values : [...values, [wanted, wanted.replaceAll(',', ' or ')]]]);
  });
  return /** @type {typeof filters} */ (Object.fromEntries(more.filter(([, values]) => values.length)));
}

/** Extends a filter to match any of several values. @template T @param {(item: T, value: string) => boolean} fits */
export const any = (fits) => (/** @type {T} */ item, /** @type {string} */ values) => values.split(',').some((value) => fits(item, value));

/** Adds the reverse of each sort order. @template T @param {Record<string, (a: T, b: T) => number>} orders */
export const bothWays = (orders) =>
  ({ ...orders, ...Object.fromEntries(Object.entries(orders).map(([name, order]) => [`${name} backwards`, (/** @type {T} */ a, /** @type {T} */ b) => order(b, a)])) });

/** @typedef {{ Node: string, Status: string, ServiceID: string, ServiceName: string }} Failing a check that does not pass */
const SIDECAR = /-sidecar-proxy$/;

/**
 * Counts an instance with a failing sidecar as failing, since mesh callers cannot reach it.
 * @template {Service} S
 * @param {S[]} services @param {Failing[]} failing
 * @returns {S[]}
 */
export function withSidecars(services, failing) {
  /** @type {Map<string, Map<string, string>>} */
  const bad = new Map();
  for (const c of failing) {
    if (!c.ServiceID) continue;
    const name = c.ServiceName.replace(SIDECAR, '').toLowerCase();
    const [instances, instance] = [bad.get(name) ?? new Map(), `${c.Node}\0${c.ServiceID.replace(SIDECAR, '')}`];
    if (worse(c.Status) > worse(instances.get(instance) || 'passing')) instances.set(instance, c.Status);
    bad.set(name, instances);
  }
  return services.map((s) => {
    const found = bad.get(s.Name.toLowerCase());
    if (!found) return s;
    const critical = [...found.values()].filter((status) => status !== 'warning').length;
    const Passing = Math.max(0, Math.min(s.Passing, s.Instances - found.size));
    return { ...s, Passing, Warning: Math.max(0, Math.min((s.Warning || 0) + s.Passing - Passing, s.Instances - Passing - critical)) };
  });
}

/**
 * Watches the mesh's services and calls, with the same health as on other pages.
 * @template {{ Services: Service[] }} M
 * @param {(mesh: M, filtered: boolean) => void} tell @param {(error: unknown) => void} fail @param {AbortSignal} signal
 * @param {Record<string, string>} [params]
 */
export function mesh(tell, fail, signal, params = {}) {
  /** @type {[M, boolean] | undefined} */
  let seen;
  /** @type {Failing[] | undefined} */
  let failing;
  const both = () => seen && failing && tell({ ...seen[0], Services: withSidecars(seen[0].Services, failing) }, seen[1]);
  live('internal/ui/mesh', params, (found, filtered) => ((seen = [found, filtered]), both()), fail, signal);
  live('internal/ui/failing', {}, (found) => ((failing = found), both()), fail, signal);
}

/**
 * Watches the services imported from peers.
 * @param {(services: Service[]) => void} tell @param {(error: unknown) => void} fail @param {AbortSignal} signal
 */
function imported(tell, fail, signal) {
  /** @type {Service[]} */
  let services = [];
  /** @type {Set<string> | undefined} */
  let inactive;
  const both = () => tell(services.map((s) => ({ ...s, Stale: inactive?.has(s.Peer ?? '') })));
  live('internal/ui/imported', {}, (found) => {
    services = found;
    if (services.length && !inactive) {
      inactive = new Set();
      inactivePeers((names) => ((inactive = names), both()), signal);
    }
    both();
  }, fail, signal);
}

/** Peers whose imported health may be out of date, if the token may read peerings. @param {(names: Set<string>) => void} tell @param {AbortSignal} signal */
export function inactivePeers(tell, signal) {
  if (scope.dc) return;
  live('peerings', { wait: '5s' }, (/** @type {{ Name: string, State: string }[]} */ all) => tell(new Set(all.filter((p) => p.State !== 'ACTIVE').map((p) => p.Name))), () => {}, signal);
}

/** @param {Service} s */
const identity = (s) => `${s.Name}\0${s.Peer ?? ''}`;

const places = { critical: 0, warning: 1, none: 2, passing: 3 };

/** @param {import('../main.js').Context} context */
export async function show(context) {
  if (context.rest[0]) return (await import('./service.js')).show(context);
  const note = h('div');
  /** @type {ReturnType<typeof list<Service>>} */
  const all = list({
    name: 'services',
    key: identity,
    text: (s) => [s.Name, s.Peer, ...(s.Tags || [])].join(' '),
    columns: [{ title: 'Health', width: '7.5rem' }, { title: 'Service' }, { title: 'Type', width: '22%' }, { title: 'Tags', width: '30%' }],
    row: (s) => [
      mark(health(s), s.Stale ? 'unknown' : `${s.Passing}/${s.Instances}`), h('strong', null, service(s.Name, { peer: s.Peer })),
      h('span.dim', null, [s.Peer && `imported from ${s.Peer}`, s.Kind, s.Mesh && !s.Kind && 'in service mesh', ...(s.Sources || [])].filter(Boolean).join(' · ')),
      tagLine(s.Tags || [], href(`services/${encode(s.Name)}/tags`, { peer: s.Peer })),
    ],
    words: {
      status: any((s, value) => (s.Stale ? value === 'unknown' : health(s) === (value === 'empty' ? 'none' : value))),
      peer: any((s, value) => s.Peer === value),
      kind: any((s, value) => (value === 'in-mesh' ? Boolean(s.Mesh) : value === 'not-in-mesh' ? !s.Mesh : value === 'service' ? !s.Kind : s.Kind === value)),
      tag: (s, value) => Boolean(s.Tags?.some((tag) => tag.toLowerCase() === value)),
      source: any((s, value) => (value === 'consul' ? !s.Sources?.length : Boolean(s.Sources?.includes(value)))),
    },
    filters: linked({
      status: [['critical', 'critical'], ['warning', 'warning'], ['passing', 'passing'], ['empty', 'no instances']],
      kind: [['service', 'services'], ['in-mesh', 'in service mesh'], ['not-in-mesh', 'not in service mesh'], ['mesh-gateway', 'mesh gateways'],
        ['ingress-gateway', 'ingress gateways'], ['terminating-gateway', 'terminating gateways'], ['api-gateway', 'API gateways']],
      source: [],
    }),
    orders: bothWays({
      health: (a, b) => places[health(a)] - places[health(b)] || (identity(a) < identity(b) ? -1 : 1),
      name: (a, b) => (identity(a) < identity(b) ? -1 : 1),
    }),
  });
  const same = steady(identity);
  /** @type {[Service[], boolean] | undefined} */
  let local;
  /** @type {Service[]} */
  let ofPeers = [];
  const draw = () => local && all.show(same([...local[0], ...ofPeers]), local[1]);
  const fail = (/** @type {unknown} */ error) => replace(note, trouble(error));
  mesh((found, filtered) => ((local = [found.Services, filtered]), draw()), fail, context.signal, { services: '' });
  imported((found) => ((ofPeers = found), draw()), fail, context.signal);
  return { title: 'Services', node: h('div', null, h('h1', null, 'Services'), note, all.node), stop: all.stop };
}
