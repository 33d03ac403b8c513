// @ts-check
/** A service's detail page: instances, topology, intentions and routing. */

import { encode, go, href, link, node, service } from '../address.js';
import { live, may, optional, read, scope, settings } from '../api.js';
import { around, elsewhere, known } from '../metrics.js';
import { confirmed, copy, facts, h, mark, quantity, replace, svg, table, time, trouble, worse } from '../dom.js';
import { addressOf } from '../entries.js';
import { GATEWAYS, followGateway } from './gateway.js';
import { actionMark, destinationOf, from, setAction } from './intentions.js';
import { inactivePeers } from './services.js';

/** @typedef {{ CheckID: string, Name: string, Status: string, Output: string, Notes: string, Type: string, ServiceID: string }} Check */
/** @typedef {{ Node: { Node: string, Address: string }, Service: any, Checks: Check[] }} Instance */

/** The metrics polling interval in ms. */
export const LOOK = 15_000;

/**
 * Re-renders in place, keeping unchanged nodes so that expanded sections, selection and focus survive.
 * @param {Element} into @param {...import('../dom.js').Child} children matched by `data-key`, if they have one, regardless of position
 */
export function renew(into, ...children) {
  const focus = /** @type {HTMLElement | null} */ (document.activeElement);
  merge(into, h('div', null, ...children));
  // Moving an element drops its focus, so restore it.
  if (focus !== document.activeElement && into.contains(focus)) focus?.focus({ preventScroll: true });
}

/** @param {Element} into @param {Element} from */
function merge(into, from) {
  const key = (/** @type {Node | null} */ node) => (node instanceof HTMLElement ? node.dataset.key : undefined);
  const keyed = new Map([...into.children].map((child) => [key(child), child]));
  const wanted = new Set([...from.children].map(key));
  for (const [name, child] of keyed) if (name && !wanted.has(name)) child.remove();
  let at = into.firstChild;
  for (const next of [...from.childNodes]) {
    const old = key(next) ? keyed.get(key(next)) : at && !key(at) ? at : null;
    if (old && old === at) at = at.nextSibling;
    else into.insertBefore(old ?? next, at);
    if (old && !renewed(old, next)) {
      const focused = old === document.activeElement;
      old.replaceWith(next);
      if (focused && next instanceof HTMLElement) next.focus({ preventScroll: true });
    }
  }
  while (at) {
    const next = at.nextSibling;
    at.remove();
    at = next;
  }
}

/** Updates `old` in place to match `next`, if possible. @param {Node} old @param {Node} next */
function renewed(old, next) {
  if (old instanceof Text && next instanceof Text) {
    if (old.data !== next.data) old.data = next.data;
    return true;
  }
  // Never reuse a button, since its handler may capture changed data.
  if (!(old instanceof HTMLElement && next instanceof HTMLElement) || old.localName !== next.localName || old.localName === 'button') return false;
  // Expand a section when it starts failing. Otherwise keep the user's choice.
  if (old instanceof HTMLDetailsElement && next.dataset.fails && !old.dataset.fails) old.open ||= next.hasAttribute('open');
  // Metrics load asynchronously, so keep showing each call's previous values until the new values arrive.
  const counted = ['traffic', 'self'].some((name) => name in next.dataset && old.dataset[name] === next.dataset[name]);
  for (const { name } of [...old.attributes]) if (name !== 'open' && !next.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of next.attributes) if (name !== 'open' && old.getAttribute(name) !== value) old.setAttribute(name, value);
  if (!counted) merge(old, next);
  return true;
}

/** @param {Check[]} checks */
export const worst = (checks) => checks.reduce((bad, c) => (worse(c.Status) > worse(bad) ? c.Status : bad), 'passing');

/** @param {Check[]} checks */
export const outputs = (checks) =>
  h('ul.checks', null, [...checks].sort((a, b) => worse(b.Status) - worse(a.Status)).map((c) =>
    h('li', { 'data-key': `${c.ServiceID}/${c.CheckID}` }, mark(c.Status), h('strong', null, c.Name), h('span.dim', null, [c.Type, c.CheckID].filter(Boolean).join(' · ')),
      c.Notes && h('p', null, c.Notes), c.Output && h('pre', { tabindex: '0', 'aria-label': `Output of ${c.Name}` }, c.Output), c.Output && copy(c.Output, 'Copy output'))));

/** Adds each sidecar's checks to its instance, so that a failing sidecar makes the instance fail. @param {Instance[]} rows @param {Instance[]} proxies */
const withSidecars = (rows, proxies) => rows.map((row) => {
  const own = proxies.filter((p) => p.Service.Kind === 'connect-proxy' && p.Node.Node === row.Node.Node && p.Service.Proxy?.DestinationServiceID === row.Service.ID);
  // Skip the node checks, which the instance already has.
  return { ...row, Checks: [...row.Checks, ...own.flatMap((p) => p.Checks.filter((c) => c.ServiceID))] };
});

/** Formats an address with an optional port. @param {string} address @param {number} [port] */
export const at = (address, port) => (!port ? address : address.includes(':') ? `[${address}]:${port}` : `${address}:${port}`);

/** @param {Instance} row */
const place = ({ Service, Node }) => Service.SocketPath || at(Service.Address || Node.Address, Service.Port);

/** @param {Instance[]} rows @param {string} name */
function instances(rows, name) {
  const order = [...rows].sort((a, b) => worse(worst(b.Checks)) - worse(worst(a.Checks)));
  return h('div', null, !rows.length && h('p', null, `No instances of ${name} found, or you lack permission to view them.`), order.map((row) => {
    const bad = row.Checks.filter((c) => c.Status !== 'passing');
    return h('details.card', { 'data-key': `${row.Node.Node}/${row.Service.ID}`, 'data-fails': bad.length > 0 && 'yes', open: bad.length > 0 && rows.length < 20 }, h('summary', null, mark(worst(row.Checks)), h('strong', null, row.Service.ID), ' on ', row.Node.Node, ' at ', place(row)),
      h('p', null, scope.peer ? row.Node.Node : node(row.Node.Node), ' ', place(row), copy(place(row), 'Copy address')),
      facts({ Tags: (row.Service.Tags || []).join(', '), Metadata: Object.entries(row.Service.Meta || {}).map(([k, v]) => `${k}=${v}`).join(', ') }), outputs(row.Checks));
  }));
}

/**
 * The intention that decides a call; `''` if none matches.
 * @param {{ Source: string, Destination: string }} call
 * @returns {Promise<string>}
 */
async function deciding({ Source, Destination }) {
  const found = await read('connect/intentions/match', { by: 'destination', name: Destination });
  // The first match has the highest precedence.
  const rule = (Object.values(found)[0] || []).find((/** @type {any} */ i) =>
    !i.SourcePeer && i.SourcePartition === i.DestinationPartition && ['*', scope.namespace || 'default'].includes(i.SourceNS) && ['*', Source.toLowerCase()].includes(i.SourceName.toLowerCase()));
  return rule ? `${rule.SourceName} → ${rule.DestinationName}` : '';
}

/**
 * Renders a mesh call with the control to allow or deny it.
 * @param {{ Source: string, Destination: string, Allowed?: boolean, ByRequests?: boolean, Intention?: string }} call a missing `Intention` is loaded on demand
 * @param {() => void} done
 */
export function decision(call, done) {
  const word = call.ByRequests ? 'app aware' : call.Allowed ? 'allowed' : 'denied';
  const button = h(`button.decision.${call.ByRequests ? 'warning' : call.Allowed ? 'passing' : 'critical'}`, {
    type: 'button', click: change, 'aria-label': `${call.Source} to ${call.Destination}: ${word}. Edit intention`, title: call.Intention ? `Matching intention: ${call.Intention}` : call.Intention === '' ? 'No matching intention' : 'View or edit the intention',
  }, h('span', { 'aria-hidden': 'true' }, call.ByRequests ? '≡ ' : call.Allowed ? '→ ' : '✕ '), word);
  async function change() {
    const next = call.Allowed ? 'deny' : 'allow';
    const by = call.Intention ?? (await deciding(call).catch(() => undefined));
    if (call.ByRequests) return go(`intentions/${encode(by ? by.replace(' → ', ':') : `${call.Source}:${call.Destination}`)}`);
    const why = by ? ` by the intention ${by}` : by === '' ? ' by the default policy' : '';
    const text = `Connections from ${call.Source} to ${call.Destination} are ${word}${why}. This sets an intention for the two services, effective immediately.`;
    confirmed(`${next === 'allow' ? 'Allow' : 'Deny'} this connection?`, text, next === 'allow' ? 'Allow' : 'Deny', async () => {
      await setAction(call.Source, call.Destination, next);
      done();
    });
  }
  may('intention', 'write', call.Destination).then((can) => {
    if (!can) (button.setAttribute('disabled', ''), (button.title += `. Editing requires intentions = "write" for ${call.Destination}`));
  });
  return button;
}

/** The maximum number of services on each side of a topology. */
const NEIGHBOURS_MAX = 75;

/** Truncates to the limit, preferring denied connections, then registered ones. @param {any[]} all */
function neighbours(all) {
  const rank = (/** @type {any} */ other) => (!other.Intention.Allowed ? 0 : other.Source === 'proxy-registration' ? 1 : 2);
  return all.length > NEIGHBOURS_MAX ? [...all].sort((a, b) => rank(a) - rank(b)).slice(0, NEIGHBOURS_MAX) : all;
}

/** @param {any} found @param {import('./services.js').Failing[]} failing @param {string} name @param {() => void} again */
function topology(found, failing, name, again) {
  /** @param {string} title @param {any[]} list @param {boolean} calls */
  const column = (title, list, calls) => h('section.column', null, h('h2', null, title), !list.length && h('p.dim', null, `No ${title.toLowerCase()}.`),
    h('ul', null, neighbours(list).map((other) => {
      const call = { Source: calls ? name : other.Name, Destination: calls ? other.Name : name, Allowed: other.Intention.Allowed, ByRequests: other.Intention.HasPermissions };
      const fails = failing.filter((c) => c.ServiceName === `${other.Name}-sidecar-proxy`).map((c) => c.Status);
      const bad = other.ChecksCritical || fails.includes('critical') ? 'critical' : other.ChecksWarning || fails.length ? 'warning' : other.InstanceCount ? 'passing' : 'none';
      const card = h('div.card', null, service(other.Name), h('div', null, mark(bad, other.InstanceCount === 1 ? '1 instance' : `${other.InstanceCount || 'no'} instances`)),
        h('small.dim', { 'data-traffic': `${calls}:${other.Name}` }), other.Source === 'specific-intention' && !found.TransparentProxy && h('small.dim', null, 'Intention exists, but no upstream is defined'));
      const line = h(`div.line.${other.Intention.Allowed ? 'passing' : other.Intention.HasPermissions ? 'warning' : 'critical'}`, null, decision(call, again));
      return h('li', { 'data-key': other.Name }, calls ? [line, card] : [card, line]);
    })), list.length > NEIGHBOURS_MAX && h('p.dim', null, `${list.length - NEIGHBOURS_MAX} more are not shown.`));
  return h('div', null, found.FilteredByACLs && h('p.dim', null, 'Some services or routes are hidden because your token cannot read them.'),
    h('div.topology', null, column('Downstreams', found.Downstreams, false), h('section.column.self', null, h('h2', null, 'Service'), h('div.card', null, h('strong', null, name), h('small.dim', null, found.Protocol), h('div', { 'data-self': true }))), column('Upstreams', found.Upstreams, true)));
}

/** @param {any[]} rows @param {string} name */
function intentions(rows, name) {
  const own = rows.filter((i) => [i.SourceName, i.DestinationName].some((n) => n === name || n === '*'));
  return h('div', null, h('p', null, link(`intentions/create?destination=${encode(name)}`, 'Create intention')),
    table(['Source', 'Destination', 'Action', 'Precedence'], own.map((i) => [from(i), destinationOf(i),
      link(`intentions/${encode(`${from(i)}:${destinationOf(i)}`)}`, actionMark(i)), i.Precedence]), `Intentions for ${name}`));
}

/** @param {any} chain */
function routing(chain) {
  const nodes = /** @type {any[]} */ (Object.values(chain.Chain.Nodes));
  /** @param {string} id */
  const target = (id) => chain.Chain.Targets[id]?.Name?.split('.internal')[0] || id;
  /** Shortens a discovery chain node's name to its first label, plus the route if the node is a route's split. @param {string} key */
  const short = (key) => key.replace(/^\w+:/, '').split('.')[0] + (key.match(/\/routes\/\d+$/)?.[0] ?? '');
  const of = (/** @type {string} */ type) => nodes.filter((n) => n.Type === type);
  return h('div.routing', null,
    h('section', null, h('h2', null, 'Router'), of('router').flatMap((n) => n.Routes.map((/** @type {any} */ r) => {
      const http = r.Definition?.Match?.HTTP;
      const path = http && (http.PathExact || (http.PathPrefix && `${http.PathPrefix}…`) || http.PathRegex || 'any path');
      const { Redirect, DirectResponse, Fault } = r.Definition?.Destination ?? {};
      const next = r.NextNode ? short(r.NextNode) : Redirect ? 'redirect' : `response ${DirectResponse?.Status ?? ''}`;
      return h('div.card', null, path || 'default route', ' → ', next, Fault && h('small', null, 'Injects a fault'),
        r.MirrorNodes?.length > 0 && h('small', null, `Mirrored to ${r.MirrorNodes.map(short).join(', ')}`));
    })), !of('router').length && h('p.dim', null, 'No router configured.')),
    h('section', null, h('h2', null, 'Splitter'), of('splitter').map((n) => h('div.card', null, h('strong', null, short(n.Name)),
      n.Splits.map((/** @type {any} */ s) => h('div', null, h('meter', { min: 0, max: 100, value: s.Weight, 'aria-label': `${s.Weight} %` }), ` ${s.Weight} % → ${s.NextNode.replace(/^\w+:/, '').split('.').slice(0, 2).join('.')}`)))), !of('splitter').length && h('p.dim', null, 'No splitter configured.')),
    h('section', null, h('h2', null, 'Resolver'), of('resolver').map((n) => h('div.card', null, h('strong', null, target(n.Resolver.Target)),
      n.Resolver.Failover && h('div', null, 'Failover: ', n.Resolver.Failover.Targets.map(target).join(', '))))));
}

/** Charts of the last minutes, with one line per label. @param {import('../metrics.js').Series} series */
export function curves({ data = [], labels = {}, unitSuffix = '' }) {
  const names = Object.keys(labels).filter((label) => label !== 'Total');
  if (data.length < 2 || !names.length) return null;
  const [wide, high] = [240, 48];
  const value = (/** @type {Record<string, number>} */ point, /** @type {string} */ label) => Number(point[label]) || 0;
  const peak = Math.max(...data.flatMap((point) => names.map((label) => value(point, label))));
  const [from, to] = [data[0].time, data[data.length - 1].time];
  const line = (/** @type {string} */ label) => data.map((point) => `${(((point.time - from) / (to - from || 1)) * wide).toFixed(1)},${(high - (value(point, label) / (peak || 1)) * (high - 4) - 2).toFixed(1)}`).join(' ');
  const last = data[data.length - 1];
  const words = names.map((label) => `${label} ${value(last, label).toFixed(1)}${unitSuffix}`);
  const span = `Last ${quantity(Math.ceil((to - from) / 60_000), 'minutes')}`;
  return h('figure.curves', null, svg('svg', { viewBox: `0 0 ${wide} ${high}`, role: 'img', 'aria-label': `${span}: ${words.join(', ')}` },
    names.map((label, i) => svg('polyline', { class: `curve-${i}`, points: line(label) }, svg('title', null, labels[label])))),
    h('figcaption', null, words.map((word, i) => [i > 0 && ', ', h(`span.curve-${i}`, null, word)]), h('small', null, `${span}, peak ${peak.toFixed(1)}${unitSuffix}`)));
}

/** Shows the traffic metrics beside each call. @param {string} name @param {string} protocol @param {Element} body @param {Element} note @param {AbortSignal} signal */
async function numbers(name, protocol, body, note, signal) {
  try {
    const { self, series, made, got } = await around(name, protocol, signal);
    for (const place of body.querySelectorAll('[data-traffic]')) {
      const [calls, ...other] = (place.getAttribute('data-traffic') || '').split(':');
      place.textContent = (calls === 'true' ? made : got).get(other.join(':')) ?? 'no recent traffic';
    }
    const place = body.querySelector('[data-self]');
    if (place) replace(place, h('small.dim', null, self), curves(series));
    replace(note);
  } catch (error) {
    if (!signal.aborted) replace(note, trouble(`Metrics unavailable: ${error instanceof Error ? error.message : error}`));
  }
}

/**
 * Lists a service's proxies with their health in the catalog. Only the agent that configures a proxy knows the state of its configuration.
 * @param {Instance[]} rows @param {any[] | null} known the proxies of this agent, if it tells them @param {string} [own] this agent's node
 */
function proxies(rows, known, own) {
  if (!rows.length) return h('p', null, 'No proxy is registered for this service, so it is not in the service mesh.');
  return table(['Health', 'Proxy', 'Node', 'Address', 'Upstreams', 'Configuration', 'Certificate expires'], rows.map((row) => {
    const found = known?.find((p) => p.ID === row.Service.ID && p.Node === row.Node.Node);
    const lacks = found?.Refused || [];
    const absent = !known || !own ? h('span.dim', null, 'not known here') : row.Node.Node === own ? mark('warning', 'not connected') : h('span.dim', null, 'managed by another agent');
    const health = [mark(worst(row.Checks)), row.Checks.filter((c) => c.Status !== 'passing').map((c) => h('span.reason', null, c.Name))];
    const state = !found ? absent : lacks.length
      ? [mark('critical', 'incomplete'), h('ul', null, lacks.map((/** @type {any} */ r) => h('li', null, `${r.Type} ${r.Name}: ${r.Reason}`)))]
      : [mark(found.Current ? 'passing' : 'warning', found.Current ? 'in sync' : 'updating'), ' ', h('small.dim', null, Object.entries(found.Resources).map(([kind, n]) => `${n} ${kind}`).join(', '), found.BuiltIn ? ' · built-in proxy' : found.EnvoyVersion && ` · Envoy ${found.EnvoyVersion}`)];
    const upstreams = (row.Service.Proxy?.Upstreams || []).map((/** @type {any} */ u) => `${u.DestinationName}${u.DestinationPeer ? ` (peer ${u.DestinationPeer})` : ''} at ${u.LocalBindSocketPath || at(u.LocalBindAddress || '127.0.0.1', u.LocalBindPort)}`);
    return [health, row.Service.ID, node(row.Node.Node), place(row), upstreams.join(', '), state, found?.CertificateEnd && time(found.CertificateEnd)];
  }), 'Proxies');
}

/** Shows a gateway's listeners and routes, or another service's discovery chain. @param {string} name @param {Element} body @param {AbortSignal} signal */
async function followRouting(name, body, signal) {
  /** @type {{ ServiceKind: string, Namespace?: string }[]} */
  const registered = await read(`catalog/service/${encode(name)}`, {}, signal);
  // Also look for a config entry, because the service graph links to gateways that are configured but have no instances.
  const configured = async (/** @type {string} */ kind) => (await optional(read(`config/${kind}/${encode(name)}`, {}, signal), null))?.Kind;
  const kinds = registered.length ? registered.map((one) => one.ServiceKind) : await Promise.all(GATEWAYS.map(configured));
  const Kind = GATEWAYS.find((kind) => kinds.includes(kind));
  if (Kind) {
    const gateway = { Kind, Name: name, Namespace: registered[0]?.Namespace ?? scope.namespace };
    followGateway(gateway, (content, exists) => renew(body, content, exists && h('p', null, h('a', { href: addressOf(gateway) }, 'View config entry'))), signal);
  } else {
    const entries = () => h('p', null, link(`config-entries?filter=${encode(`/${name}`)}`, 'View config entries'));
    live(`discovery-chain/${encode(name)}`, {}, (chain) => renew(body, routing(chain), entries()), (error) => replace(body, trouble(error)), signal);
  }
}

const TABS = { instances: 'Instances', topology: 'Topology', proxies: 'Proxies', intentions: 'Intentions', routing: 'Routing', tags: 'Tags' };

/** @param {import('../main.js').Context} context */
export async function show({ rest, signal }) {
  const name = rest[0];
  const path = `services/${encode(name)}`;
  const peer = scope.peer || undefined;
  // An imported service has fewer tabs: its proxies, intentions and routing belong to the exporting cluster.
  const tabs = peer ? { instances: TABS.instances, tags: TABS.tags } : TABS;
  const mesh = peer ? [] : await read(`catalog/connect/${encode(name)}`, {}, signal);
  const tab = rest[1] && rest[1] in tabs ? rest[1] : rest[1] ? 'instances' : mesh.length ? 'topology' : 'instances';
  const body = h('div', { 'aria-live': 'off' }, h('p.dim', null, 'Loading…'));
  const head = h('h1', null, name);
  const fail = (/** @type {unknown} */ error) => replace(body, trouble(error));
  const template = settings.UIConfig?.dashboard_url_templates?.service;
  const words = { 'Service.Name': name, 'Service.Namespace': scope.namespace, 'Service.Partition': scope.partition, Datacenter: scope.dc || settings.LocalDatacenter };
  const dashboard = template?.replace(/\{\{\s*([\w.]+)\s*\}\}/g, (_, word) => encode(words[/** @type {keyof typeof words} */ (word)] ?? ''));
  if (tab === 'instances' || tab === 'tags') {
    /** @type {Instance[] | undefined} */
    let found;
    /** @type {Instance[] | undefined} */
    let proxies;
    const draw = () => {
      if (!found || !proxies) return;
      const rows = withSidecars(found, proxies);
      const one = rest[1] === 'instances' && rest[3];
      const wanted = rows.filter((r) => !one || (r.Node.Node === rest[2] && r.Service.ID === rest[3]));
      const gone = one && !wanted.length && h('p', null, `Instance ${one} is no longer registered on ${rest[2]}.`, rows.length > 0 && ` Current instances:`);
      const tags = [...new Set(rows.flatMap((r) => r.Service.Tags || []))].sort();
      renew(body, tab === 'tags' ? h('p.tags', null, tags.length ? tags.map((t) => h('span.tag', null, t)) : 'No tags.') : [gone, gone && !rows.length ? null : instances(gone ? rows : wanted, name)]);
    };
    live(`changes/service/${encode(name)}`, { peer }, (rows) => ((found = rows), draw()), fail, signal);
    live(`changes/connect/${encode(name)}`, { peer }, (rows) => ((proxies = rows), draw()), fail, signal);
  } else if (tab === 'topology') {
    const note = h('div');
    /** @type {(() => void) | undefined} */
    let look;
    /** @type {any} */
    let found;
    /** @type {import('./services.js').Failing[]} */
    let failing = [];
    const draw = () => {
      if (!found) return;
      renew(body, topology(found, failing, name, () => {}), note);
      look = () => numbers(name, found.Protocol, body, note, signal);
      if (known() && !elsewhere()) look();
    };
    live(`internal/ui/service-topology/${encode(name)}`, { kind: '' }, (answer) => ((found = answer), draw()), fail, signal);
    live('internal/ui/failing', {}, (checks) => ((failing = checks), draw()), fail, signal);
    const again = setInterval(() => !document.hidden && known() && !elsewhere() && look?.(), LOOK);
    signal.addEventListener('abort', () => clearInterval(again));
  } else if (tab === 'proxies') {
    const own = read('agent/self', { dc: undefined, ns: undefined, partition: undefined }, signal).then((self) => self.Config.NodeName, () => undefined);
    live(`changes/connect/${encode(name)}`, {}, async (/** @type {Instance[]} */ rows) => {
      const known = elsewhere() ? null : await read('agent/connect/proxies', { dc: undefined }, signal).catch(() => null);
      renew(body, proxies(rows, known, await own));
    }, fail, signal);
  } else if (tab === 'intentions') {
    live('connect/intentions', {}, (rows) => renew(body, intentions(rows, name)), fail, signal);
  } else {
    await followRouting(name, body, signal);
  }
  const stale = h('div');
  if (peer) inactivePeers((names) => replace(stale, names.has(peer) && trouble(`The peering with ${peer} is not active. This is the last health that the peer reported.`)), signal);
  return {
    title: name,
    node: h('div', null, h('p.crumbs', null, link('services', 'Services')), head, peer && h('p', null, 'Imported from the peer ', link(`peers/${encode(peer)}`, peer)), stale, dashboard && h('p', null, h('a', { href: dashboard, target: '_blank', rel: 'noreferrer' }, 'Open dashboard')),
      h('nav.tabs', { 'aria-label': `${name} sections` }, Object.entries(tabs).map(([key, title]) => {
        const entry = h('a', { href: href(`${path}/${key}`, { peer }) }, title);
        if (key === tab) entry.setAttribute('aria-current', 'page');
        return entry;
      })), body),
  };
}
