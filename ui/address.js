// @ts-check
/** Addresses of pages: `[_partition/][~namespace/][:peer/]<datacenter>/<page>`, as Consul's page has them. */

import { root, scope, settings } from './api.js';
import { h } from './dom.js';

/** @typedef {import('./dom.js').Child} Child */

const PAGES = [
  'overview', 'services', 'mesh', 'nodes', 'kv', 'intentions', 'config-entries', 'acls', 'datacenters', 'namespaces', 'partitions', 'peers', 'events', 'routing-config', 'settings', 'setting',
];

/** @param {string} part */
const decoded = (part) => {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
};

/** What follows the name of a service, if not one of its instances. */
const PARTS = ['topology', 'instances', 'intentions', 'routing', 'tags', 'proxies', 'upstreams', 'services'];

/** Where things are that have another place in Consul's page. @param {string[]} parts @returns {string | undefined} */
function moved([page, ...rest]) {
  if (page === 'settings' || page === 'setting') return 'services';
  if (page === 'routing-config' && rest[0]) return `services/${encode(rest[0])}/routing`;
  const [name, part, ...more] = rest;
  if (page !== 'services' || !more[0]) return undefined;
  if (part === 'intentions') return more[0] === 'create' ? `intentions/create?destination=${encode(name)}` : `intentions/${encode(more.join('/'))}`;
  if (!PARTS.includes(part)) return `services/${encode(name)}/instances/${encode(part)}/${encode(more[0])}`;
}

/** Orders of lists by the fields that Consul's page names. @type {Record<string, string>} */
const ORDERS = { Status: 'health', Name: 'name', Node: 'name', Key: 'name', Kind: 'kind', SourceName: 'source', DestinationName: 'destination', Precedence: 'precedence', State: 'state' };

/** Puts our name of an order into the address in place of `Name:desc`. */
function order() {
  const query = new URLSearchParams(location.search);
  const [field, way] = (query.get('sort') || '').split(':');
  if (!way) return;
  const own = ORDERS[field];
  if (own) query.set('sort', way === 'desc' ? `${own} backwards` : own);
  else query.delete('sort');
  history.replaceState(history.state, '', `${location.pathname}?${query}`);
}

/** Reads where the browser is. @returns {string[]} the page and what follows it */
export function parse() {
  // Links that were made before 2018 have everything behind a `#/`.
  if (location.hash.startsWith('#/')) history.replaceState(null, '', new URL(location.hash.slice(2), root));
  const parts = location.pathname.slice(root.pathname.length).split('/').map(decoded);
  [scope.partition, scope.namespace, scope.dc, scope.peer] = ['', '', '', ''];
  while (/^[_~:]./.test(parts[0])) {
    const part = parts.shift() || '';
    if (part[0] === '_' && part.slice(1) !== settings.LocalPartition) scope.partition = part.slice(1);
    if (part[0] === '~' && part !== '~default') scope.namespace = part.slice(1);
    if (part[0] === ':') scope.peer = part.slice(1);
  }
  if (parts[0] && !PAGES.includes(parts[0]) && parts[0] !== 'oidc') scope.dc = parts.shift() || '';
  if (scope.dc === settings.LocalDatacenter) scope.dc = '';
  order();
  const now = moved(parts);
  if (now === undefined) return parts;
  history.replaceState(history.state, '', href(now, { peer: scope.peer }));
  return parse();
}

/** @param {string} part */
export const encode = (part) => encodeURIComponent(part);
/** A key in an address keeps its slashes. @param {string} key */
export const encodeKey = (key) => key.split('/').map(encode).join('/');

/** @param {string} path a page and what follows, each part encoded @param {Partial<typeof scope>} [other] */
export function href(path, other = {}) {
  const { dc, partition, namespace, peer } = { ...scope, peer: '', ...other };
  const owner = [partition && `_${partition}/`, namespace && `~${encode(namespace)}/`, peer && `:${encode(peer)}/`].filter(Boolean).join('');
  return new URL(`${owner}${encode(dc || settings.LocalDatacenter)}/${path}`, root).href;
}

/** @param {string} path @param {...Child} text */
export const link = (path, ...text) => h('a', { href: href(path) }, ...text);

/** Opens another page. @param {string} path @param {boolean} [instead] of this one */
export function go(path, instead = false) {
  history[instead ? 'replaceState' : 'pushState'](null, '', href(path));
  dispatchEvent(new PopStateEvent('popstate'));
}

/** @param {string} name @param {Partial<typeof scope>} [where] @param {Child} [text] */
export const service = (name, where, text = name) => h('a', { href: href(`services/${encode(name)}`, where) }, text);
/** @param {string} name */
export const node = (name) => link(`nodes/${encode(name)}`, name);
