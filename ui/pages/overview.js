// @ts-check
/** A summary of the datacenter, its servers, and the checks that fail. */

import { href, node, service } from '../address.js';
import { live, login, may, read } from '../api.js';
import { h, mark, quantity, replace, table, time, trouble, worse } from '../dom.js';
import { checker, severity } from '../entry-status.js';
import { access } from '../graph-model.js';
import { doctor } from './doctor.js';
import { renew } from './service.js';
import { health, withSidecars } from './services.js';

/** @typedef {{ Node: string, Name: string, Status: string, Output: string, ServiceID: string, ServiceName: string, Since: string }} Check */

/** A warning that ACLs may hide part of the data. */
const partly = () => (login() ? 'ACLs may hide some services and nodes from your token.' : 'You are not logged in, so ACLs may hide some services and nodes.');

/** @param {Check[]} checks those that do not pass @param {boolean} all whether the token can read every check */
function broken(checks, all) {
  const bad = [...checks].sort((a, b) => worse(b.Status) - worse(a.Status) || (a.Since < b.Since ? 1 : -1));
  if (!bad.length) return h('p', null, all ? mark('passing', 'All health checks are passing') : mark('none', `No visible health checks are failing. ${partly()}`));
  return h('div', null, h('p', null, `${quantity(bad.length, 'failing checks')}.`, !all && ` ${partly()}`), table(['Status', 'Since', 'Check', 'Service', 'Node', 'Output'],
    bad.slice(0, 100).map((c) => [mark(c.Status), c.Since ? time(c.Since) : 'unknown', c.Name, c.ServiceName ? service(c.ServiceName) : '(node check)', node(c.Node), c.Output.split('\n')[0].slice(0, 160)]), 'Failing health checks'),
    bad.length > 100 && h('p.dim', null, `${bad.length - 100} more are not shown.`));
}

/** Names the servers that have answered Raft within the last second, but that gossip lists as failed. @param {any[]} all */
function withoutGossip(all) {
  const answering = all.filter((s) => !s.Leader && /^(0s|[\d.]+[mµn]s)$/.test(s.LastContact));
  const names = answering.filter((s) => s.SerfStatus === 'failed').map((s) => s.Name);
  if (names.length * 2 > answering.length) return h('p', null, mark('critical', 'The leader is cut off from gossip, so it marks no node as failed. Check its gossip port.'));
  return names.length > 0 && h('p', null, mark('warning', `Answering Raft, but not gossip: ${names.join(', ')}. Check the gossip port.`));
}

/** @param {any} found */
const servers = (found) => h('div', null,
  withoutGossip(found.Servers || []),
  h('p', null, found.Healthy ? mark('passing', `Healthy; failure tolerance: ${found.FailureTolerance}`) : mark('critical', `Unhealthy; failure tolerance: ${found.FailureTolerance}`)),
  table(['Server', 'Status', 'Role', 'Address'], (found.Servers || []).map((/** @type {any} */ s) => [node(s.Name), mark(s.Healthy ? 'passing' : 'critical', s.Healthy ? 'healthy' : s.Disk ? `disk ${s.Disk.replace('-', ' ')}` : s.SerfStatus), s.Leader ? 'leader' : s.Voter ? 'voter' : 'non-voter', s.Address]), 'Servers'));

/** Shows why a secondary datacenter holds the deletions of its primary, if it does. @param {Element} into @param {AbortSignal} signal */
async function showHold(into, signal) {
  if (!await may('operator', 'read')) return;
  const { Replication } = await read('operator/federation', {}, signal);
  const hold = Replication.find((/** @type {{ Kind: string }} */ one) => one.Kind === 'deletions');
  if (hold) replace(into, h('p', null, mark('critical', `Replication: ${hold.LastError}`)));
}

/** Names the services of which lookups return failing instances. @param {Element} into @param {AbortSignal} signal */
async function showBelowMinimum(into, signal) {
  /** @type {{ Service: string, Healthy: number, Counted: number }[]} */
  const below = await read('internal/ui/below-minimum', {}, signal);
  replace(into, below.slice(0, 20).map((one) => h('p', null, service(one.Service), ' ',
    mark('critical', `is below its minimum with ${one.Healthy} of ${one.Counted} instances healthy, so DNS and prepared queries return failing ones.`))),
  below.length > 20 && h('p.dim', null, `${below.length - 20} more services are below their minimum.`));
}

/** A tile that shows one statistic of the summary. @param {string} title */
function tile(title) {
  const body = h('div', null, h('div.figure', null, '…'));
  /** @param {string | number} figure @param {string} status @param {string} text @param {string} [path] of the page with the details */
  const show = (figure, status, text, path) =>
    renew(body, h('div.figure', null, figure), path ? h('a', { href: href(path) }, mark(status, text)) : mark(status, text));
  return { node: h('li', null, h('span.dim', null, title), body), show, unknown: () => show('?', 'none', 'unknown') };
}
/** @typedef {ReturnType<typeof tile>} Tile */

/** @param {Tile} into @param {string[]} statuses @param {string} page @param {boolean} complete whether the token can read everything */
function showHealth(into, statuses, page, complete) {
  const failing = statuses.filter((status) => status !== 'passing');
  if (failing.length) into.show(statuses.length, failing.includes('critical') ? 'critical' : 'warning', `${failing.length} unhealthy`, `${page}?status=critical,warning`);
  else into.show(statuses.length, complete ? 'passing' : 'none', complete ? 'all healthy' : 'partial view', page);
}

/** @param {Tile} into @param {import('../graph-model.js').Call[]} calls @param {boolean} complete */
function showConnections(into, calls, complete) {
  const denied = calls.filter((call) => access(call) === 'denied').length;
  const unknown = calls.filter((call) => access(call) === 'unknown').length;
  if (denied) into.show(calls.length, 'critical', `${denied} denied`, 'mesh?access=denied');
  else if (unknown) into.show(calls.length, 'none', `${unknown} not evaluated`, 'mesh?access=unknown');
  else into.show(calls.length, complete ? 'passing' : 'none', complete ? 'none denied' : 'partial view', 'mesh');
}

/** @param {Tile} into @param {import('../entry-status.js').Checked} checked @param {boolean} everything */
function showProblems(into, { Problems, FilteredByACLs }, everything) {
  if (!Problems) return into.show('?', 'none', 'unknown', 'config-entries');
  const entries = new Set(Problems.map((problem) => problem.Entry)).size;
  const complete = everything && !FilteredByACLs;
  if (entries) into.show(Problems.length, severity(Problems), `in ${quantity(entries, 'entries')}`, 'config-entries?status=problems');
  else into.show(0, complete ? 'passing' : 'none', complete ? 'none found' : 'partial view', 'config-entries');
}

/** Gives each node the status of its worst check. @param {{ Node: string }[]} nodes @param {Check[]} failing */
function nodeStatuses(nodes, failing) {
  const worst = new Map();
  for (const check of failing) if (worst.get(check.Node) !== 'critical') worst.set(check.Node, check.Status);
  return nodes.map((one) => worst.get(one.Node) ?? 'passing');
}

/** Everything below the findings. @param {AbortSignal} signal */
async function details(signal) {
  const tiles = { servers: tile('Servers'), nodes: tile('Nodes'), services: tile('Services'), calls: tile('Mesh connections'), problems: tile('Config problems') };
  const [checks, raft, note, hold, below] = [h('div'), h('div'), h('div'), h('div'), h('div')];
  // Responses to anonymous requests do not indicate ACL filtering, so check the permissions.
  const everything = (await Promise.all([may('node', 'read'), may('service', 'read')])).every(Boolean);
  signal.throwIfAborted();
  /** @type {{ failing?: Check[], complete?: boolean, nodes?: { Node: string }[], services?: import('./services.js').Service[] }} */
  const seen = {};
  /** @param {typeof seen} news */
  function update(news) {
    const { failing, complete = false, nodes, services } = Object.assign(seen, news);
    if (failing && nodes) showHealth(tiles.nodes, nodeStatuses(nodes, failing), 'nodes', complete);
    if (failing && services) showHealth(tiles.services, withSidecars(services, failing).map(health), 'services', complete);
  }
  /** @param {Element} into @param {...Tile} affected */
  const fail = (into, ...affected) => (/** @type {unknown} */ error) => {
    replace(into, trouble(error));
    for (const one of affected) one.unknown();
  };
  live('internal/ui/failing', {}, (failing, filtered) => {
    renew(checks, broken(failing, everything && !filtered));
    update({ failing, complete: everything && !filtered });
    if (failing.length) showBelowMinimum(below, signal).catch(fail(below));
    else replace(below);
  }, fail(checks, tiles.nodes, tiles.services), signal);
  live('internal/ui/mesh', {}, (mesh, filtered) => {
    showConnections(tiles.calls, mesh.Calls, everything && !filtered);
    replace(note, (filtered || !everything) && h('p.dim', null, partly()));
    update({ services: mesh.Services });
  }, fail(note, tiles.services, tiles.calls), signal);
  live('operator/autopilot/health', {}, (found) => {
    tiles.servers.show(found.Servers?.length ?? 0, found.Healthy ? 'passing' : 'critical', found.Healthy ? 'healthy' : 'unhealthy');
    renew(raft, servers(found));
  }, fail(raft, tiles.servers), signal);
  live('catalog/nodes', {}, (nodes) => update({ nodes }), fail(note, tiles.nodes), signal);
  const check = checker((checked) => showProblems(tiles.problems, checked, everything), signal);
  check();
  // The section on the servers reports the same errors, such as a missing leader.
  showHold(hold, signal).catch(() => {});
  const summary = h('ul.tiles', { 'aria-label': 'Summary' }, Object.values(tiles).map((one) => one.node));
  return [summary, note, hold, below, h('h2', null, 'Servers'), raft, h('h2', null, 'Health checks'), checks];
}

/** @param {import('../main.js').Context} context */
export function show({ signal }) {
  // The details wait for the token's permissions, which may need a leader. The findings must not.
  const rest = h('div', null, h('p.dim', null, 'Loading…'));
  details(signal).then((parts) => replace(rest, parts), (error) => signal.aborted || replace(rest, trouble(error)));
  return { title: 'Overview', node: h('div', null, h('h1', null, 'Overview'), doctor(signal), rest) };
}
