// @ts-check
/** What is broken, and who leads. */

import { link, node, service } from '../address.js';
import { live, login, may } from '../api.js';
import { h, mark, quantity, replace, table, time, trouble, worse } from '../dom.js';
import { renew } from './service.js';

/** @typedef {{ Node: string, Name: string, Status: string, Output: string, ServiceName: string, Since: string }} Check */

/** Who sees a part only must not take it for everything. */
const partly = () => (login() ? 'ACLs may hide some services and nodes from your token.' : 'You are not logged in, so ACLs may hide some services and nodes.');

/** @param {Check[]} checks those that do not pass @param {boolean} all whether the reader sees every check */
function broken(checks, all) {
  const bad = [...checks].sort((a, b) => worse(b.Status) - worse(a.Status) || (a.Since < b.Since ? 1 : -1));
  if (!bad.length) return h('p', null, all ? mark('passing', 'All health checks are passing') : mark('none', `No visible health checks are failing. ${partly()}`));
  return h('div', null, h('p', null, `${quantity(bad.length, 'failing checks')}.`, !all && ` ${partly()}`), table(['Status', 'Since', 'Check', 'Service', 'Node', 'Output'],
    bad.slice(0, 100).map((c) => [mark(c.Status), c.Since ? time(c.Since) : 'unknown', c.Name, c.ServiceName ? service(c.ServiceName) : '(node check)', node(c.Node), c.Output.split('\n')[0].slice(0, 160)]), 'Failing health checks'),
    bad.length > 100 && h('p.dim', null, `${bad.length - 100} more are not shown.`));
}

/** @param {any} found */
const servers = (found) => h('div', null,
  h('p', null, found.Healthy ? mark('passing', `Healthy; failure tolerance: ${found.FailureTolerance}`) : mark('critical', `Unhealthy; failure tolerance: ${found.FailureTolerance}`)),
  table(['Server', 'Status', 'Role', 'Address'], (found.Servers || []).map((/** @type {any} */ s) => [node(s.Name), mark(s.Healthy ? 'passing' : 'critical', s.Healthy ? 'healthy' : s.Disk ? `disk ${s.Disk.replace('-', ' ')}` : s.SerfStatus), s.Leader ? 'leader' : s.Voter ? 'voter' : 'non-voter', s.Address]), 'Servers'));

/** @param {import('../main.js').Context} context */
export async function show({ signal }) {
  const [checks, raft, calls] = [h('div'), h('div'), h('div')];
  // Who has no token is not told by the answers that something was left out.
  const everything = (await Promise.all([may('node', 'read'), may('service', 'read')])).every(Boolean);
  live('internal/ui/failing', {}, (found, filtered) => renew(checks, broken(found, everything && !filtered)), (error) => replace(checks, trouble(error)), signal);
  live('internal/ui/mesh', {}, (mesh, filtered) => {
    const denied = mesh.Calls.filter((/** @type {any} */ c) => !c.Allowed && !c.ByRequests).length;
    replace(calls, h('p', null, `${quantity(mesh.Services.length, 'services')}, ${quantity(mesh.Calls.length, 'mesh connections')}, `, denied ? link('mesh?access=denied', `${denied} denied`) : 'none denied', '.', (filtered || !everything) && ` ${partly()}`));
  }, (error) => replace(calls, trouble(error)), signal);
  live('operator/autopilot/health', {}, (found) => renew(raft, servers(found)), (error) => replace(raft, trouble(error)), signal);
  return {
    title: 'Overview',
    node: h('div', null, h('h1', null, 'Overview'), h('h2', null, 'Health checks'), checks, h('h2', null, 'Services'), calls, h('h2', null, 'Servers'), raft),
  };
}
