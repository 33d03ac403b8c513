// @ts-check
/** The listeners, routes and services of a gateway. */

import { encode, link, service } from '../address.js';
import { live, may } from '../api.js';
import { h, mark, table, trouble } from '../dom.js';
import { addressOf, label, nameOf } from '../entries.js';
import { conditionsOf, fails } from '../entry-status.js';

/** @typedef {import('../entries.js').Entry} Entry */
/** @typedef {import('../entries.js').Reference} Reference */
/** @typedef {import('../dom.js').Child} Child */
/** @typedef {{ Name: string, Namespace?: string, Partition?: string, Weight?: number, Hosts?: string[], SNI?: string, CAFile?: string }} Backend */
/** @typedef {{ Name: string, Match: string, Value: string }} NamedMatch */
/** @typedef {{ Method?: string, Path?: { Match: string, Value: string }, Headers?: NamedMatch[], Query?: NamedMatch[] }} Match */
/** @typedef {{ Matches?: Match[], Services?: Backend[], Filters?: { Redirect?: object, DirectResponse?: { Status: number } } }} Rule */
/** @typedef {{ Name: string, Port: number, Protocol: string, Hostname?: string, Services?: Backend[], TLS?: { Passthrough?: boolean, Certificates?: Reference[] } }} Listener */

export const GATEWAYS = ['api-gateway', 'ingress-gateway', 'terminating-gateway'];

/** @param {Child[] | null | undefined} items @param {string} none */
const lines = (items, none) => (items?.length ? items.map((item) => h('div', null, item)) : h('span.dim', null, none));

/** Completes a reference. Its namespace defaults to that of the referring entry. @param {Reference} reference @param {Entry} from @param {string} usualKind */
const resolve = (reference, from, usualKind) => ({ ...reference, Kind: reference.Kind || usualKind, Namespace: reference.Namespace || from.Namespace });

/** @param {Reference} entry */
const entryLink = (entry) => h('a', { href: addressOf(entry) }, entry.Namespace && entry.Namespace !== 'default' && `${entry.Namespace}/`, nameOf(entry));

/** @param {Backend} to @param {Entry} from */
function backend({ Name, Namespace, Partition }, from) {
  if (Name === '*') return 'all services';
  if (from.ExternalServices?.some((/** @type {Backend} */ one) => one.Name === Name)) return `${Name} (outside the mesh)`;
  return service(Name, { namespace: Namespace || from.Namespace || '', ...(Partition && { partition: Partition }) });
}

/** @param {Match} match */
function describeMatch({ Method, Path, Headers, Query }) {
  const path = Path?.Value && (Path.Match === 'regex' ? `~ ${Path.Value}` : `${Path.Value}${Path.Match === 'prefix' ? '*' : ''}`);
  const named = (/** @type {string} */ what) => (/** @type {NamedMatch} */ m) => `[${[what, m.Name, m.Match, m.Value].filter(Boolean).join(' ')}]`;
  return [Method, path, ...(Headers ?? []).map(named('header')), ...(Query ?? []).map(named('query'))].filter(Boolean).join(' ') || '/*';
}

/** @param {Rule} rule @param {Entry} route @returns {Child} */
function targets({ Services, Filters }, route) {
  if (Filters?.Redirect) return 'redirect';
  if (Filters?.DirectResponse) return `response ${Filters.DirectResponse.Status}`;
  if (!Services?.length) return 'no service';
  const total = Services.reduce((sum, to) => sum + (to.Weight || 1), 0);
  const share = (/** @type {Backend} */ to) => Number((((to.Weight || 1) * 100) / total).toFixed(2));
  return Services.map((to, i) => [i > 0 && ', ', backend(to, route), Services.length > 1 && ` ${share(to)}\u00a0%`]);
}

/** One line for each rule of an HTTP or TCP route. @param {Entry} route */
export function routeRules(route) {
  if (route.Kind === 'tcp-route') return h('div', null, 'all connections → ', targets({ Services: route.Services }, route));
  return lines(route.Rules?.map((/** @type {Rule} */ rule) => [h('code', null, rule.Matches?.map(describeMatch).join(' or ') || '/*'), ' → ', targets(rule, route)]), 'no rules');
}

/** @param {import('../entries.js').Condition[]} failed */
const reasons = (failed) => failed.map((condition) => h('small.reason', null, condition.Message));

/** @param {Listener} listener @param {Entry} gateway @param {Entry | undefined} bound @returns {Child[]} */
function listenerRow({ Name, Port, Protocol, Hostname, TLS }, gateway, bound) {
  const failed = conditionsOf(gateway).filter((condition) => fails(condition) && condition.Resource?.SectionName === Name);
  const certificates = TLS?.Certificates?.map((one) => entryLink(resolve(one, gateway, 'inline-certificate')));
  const routes = bound?.Listeners?.find((/** @type {Listener} */ one) => one.Name === Name)?.Routes;
  return [
    failed.length ? mark('critical', 'invalid') : mark('passing', 'valid'),
    [h('strong', null, Name), reasons(failed)],
    Port,
    Protocol,
    Hostname || h('span.dim', null, 'any'),
    TLS?.Passthrough ? 'passthrough' : lines(certificates, 'none'),
    bound ? routes?.length ?? 0 : 'unknown',
  ];
}

/** One row for each of a route's references to the gateway. @param {Entry} route @param {Entry} gateway @returns {Child[][]} */
function routeRows(route, gateway) {
  const isGateway = (/** @type {Reference} */ parent) => label(resolve(parent, route, 'api-gateway')) === label(gateway);
  return (route.Parents ?? []).filter(isGateway).map((/** @type {Reference} */ { SectionName }) => {
    const own = conditionsOf(route).filter(({ Resource }) => !Resource?.Name || (isGateway(Resource) && Resource.SectionName === SectionName));
    const failed = own.filter(fails);
    const isBound = own.some(({ Type, Status }) => Type === 'Bound' && Status === 'True');
    return [
      isBound ? mark(failed.length ? 'warning' : 'passing', 'bound') : mark('critical', 'not bound'),
      [h('strong', null, entryLink(route)), ' ', h('small', null, route.Kind), reasons(failed)],
      SectionName || h('span.dim', null, 'all'),
      lines(route.Hostnames ?? route.ServerNames, 'any'),
      routeRules(route),
    ];
  });
}

/** @param {string} title @param {string[]} heads @param {Child[][]} rows */
const section = (title, heads, rows) => [h('h2', null, title), rows.length ? table(heads, rows, title) : h('p.dim', null, `No ${title.toLowerCase()}.`)];

/** @param {Entry} gateway @param {Entry[]} entries of its partition @param {boolean} seesRoutes @returns {Child} */
function describe(gateway, entries, seesRoutes) {
  /** @type {Listener[]} */
  const listeners = gateway.Listeners ?? [];
  if (gateway.Kind === 'terminating-gateway') {
    return section('Linked services', ['Service', 'CA file', 'SNI'], (gateway.Services ?? []).map((/** @type {Backend} */ to) => [backend(to, gateway), to.CAFile, to.SNI]));
  }
  if (gateway.Kind === 'ingress-gateway') {
    const exposed = (/** @type {Backend} */ to) => [to.Hosts?.length ? `${to.Hosts.join(', ')} → ` : '', backend(to, gateway)];
    return section('Listeners', ['Port', 'Protocol', 'Services'], listeners.map((one) => [one.Port, one.Protocol, lines(one.Services?.map(exposed), 'none')]));
  }
  const boundLabel = label({ ...gateway, Kind: 'bound-api-gateway' });
  const bound = entries.find((entry) => label(entry) === boundLabel);
  const routes = entries.flatMap((entry) => routeRows(entry, gateway));
  return [
    section('Listeners', ['Status', 'Listener', 'Port', 'Protocol', 'Hostname', 'TLS', 'Bound routes'], listeners.map((one) => listenerRow(one, gateway, bound))),
    seesRoutes ? section('Routes', ['Status', 'Route', 'Listener', 'Hostnames', 'Rules'], routes) : h('p.dim', null, 'Viewing routes requires mesh = "read".'),
  ];
}

/**
 * Renders a gateway, and updates it whenever an entry changes. Routes may attach from any namespace.
 * @param {Reference} reference @param {(content: Child, exists: boolean) => void} tell @param {AbortSignal} signal
 */
export async function followGateway(reference, tell, signal) {
  const seesRoutes = await may('mesh', 'read');
  if (signal.aborted) return;
  live('config/', { ns: '*' }, (/** @type {Entry[]} */ entries) => {
    const gateway = entries.find((entry) => label(entry) === label(reference));
    if (gateway) return tell(describe(gateway, entries, seesRoutes), true);
    const create = link(`config-entries/create?kind=${reference.Kind}&name=${encode(nameOf(reference))}`, 'Create entry');
    tell(h('p', null, `This gateway has no ${reference.Kind} entry, so it serves nothing. `, create), false);
  }, (error) => tell(trouble(error), false), signal);
}
