// @ts-check
/** Datacenters as the local servers see them, and the mesh gateways between them. */

import { href } from '../address.js';
import { live, read, settings } from '../api.js';
import { h, mark, quantity, table, time } from '../dom.js';
import { at, renew, worst } from './service.js';

/** @typedef {{ Address: string, Failures: number, LastError: string }} Tunnel a mesh gateway on the way to a datacenter */
/** @typedef {{ Name: string, Servers: number, Alive: number, Reachable: boolean, RoundTripMs: number | null, AnsweredMsAgo: number | null, LastError: string, Gateways: Tunnel[] }} Remote */
/** @typedef {{ Datacenter: string, Datacenters: Remote[] }} Federation */
/** @typedef {import('./service.js').Instance} Gateway */

/** Ask the local servers, since the chosen datacenter may be the one that is down, and do not wait for a leader. */
const LOCAL = { dc: undefined, ns: undefined, partition: undefined, stale: '' };

/** @param {Remote} remote */
function reachability({ Servers, Alive, Reachable, RoundTripMs, AnsweredMsAgo, LastError, Gateways }) {
  const servers = `${Alive} of ${quantity(Servers, 'servers')} alive in gossip`;
  const tunnels = Gateways.filter((one) => one.Failures > 0).map((one) => h('span.reason', null, `Through ${one.Address}: ${one.LastError}`));
  if (Reachable) return [mark(Alive < Servers ? 'warning' : 'passing', 'reachable'), h('small.line-below', null, servers, RoundTripMs !== null && `, round trip ${RoundTripMs.toFixed(1)} ms`), tunnels];
  const answered = AnsweredMsAgo !== null && [', last answer ', time(Date.now() - AnsweredMsAgo)];
  return [mark('critical', 'unreachable'), h('small.line-below', null, servers, answered), LastError && h('span.reason', null, LastError), tunnels];
}

/** @param {Gateway} gateway @param {boolean} isCurrent whether its datacenter is known to report its health still */
function gatewayLine({ Node, Service, Checks }, isCurrent) {
  const status = worst(Checks ?? []);
  const wan = Service.TaggedAddresses?.wan;
  return h('div', null, mark(isCurrent ? status : 'none', isCurrent ? status : 'unknown'), ' ', at(wan?.Address || Service.Address || Node.Address, wan?.Port || Service.Port),
    !isCurrent && h('small', null, ` last reported as ${status}`));
}

/** @param {import('../main.js').Context} context */
export async function show({ signal }) {
  /** @type {string[]} */
  const listed = await read('catalog/datacenters', { dc: '' }, signal);
  const body = h('div');
  /** @type {{ federation?: Federation, gateways?: Record<string, Gateway[]>, filtered?: boolean, refusal?: string }} */
  const seen = {};
  /** @param {typeof seen} news */
  function update(news) {
    const { federation, gateways, filtered, refusal } = Object.assign(seen, news);
    const remotes = new Map(federation?.Datacenters.map((one) => [one.Name.toLowerCase(), one]));
    // The catalog omits a datacenter of which no server is known.
    const names = [...listed, ...[...remotes.keys()].filter((name) => !listed.some((one) => one.toLowerCase() === name))];
    const rows = names.map((name) => {
      const [remote, isLocal] = [remotes.get(name.toLowerCase()), name === settings.LocalDatacenter];
      // That the local servers answer says little: they may have no leader.
      const status = remote ? reachability(remote) : isLocal ? h('a', { href: href('overview', { dc: name }) }, 'see its overview') : mark('none', 'unknown');
      const own = gateways?.[name]?.map((one) => gatewayLine(one, isLocal || Boolean(remote?.Reachable)));
      return [h('a', { href: href('services', { dc: name }) }, name), status, [isLocal && 'local', name === settings.PrimaryDatacenter && 'primary'].filter(Boolean).join(', '),
        own?.length ? own : !gateways ? mark('none', 'unknown') : filtered || refusal ? 'none visible' : 'none'];
    });
    renew(body, table(['Datacenter', 'Status', 'Role', 'Mesh gateways'], rows, 'Datacenters'), refusal && h('p.dim', null, refusal));
  }
  update({});
  live('operator/federation', LOCAL, (federation) => update({ federation }), (error) =>
    update({ federation: undefined, refusal: error.status === 403 ? 'Viewing the status requires operator = "read".' : error.message }), signal);
  live('internal/federation-states/mesh-gateways', LOCAL, (gateways, filtered) => update({ gateways, filtered }), () => update({ gateways: undefined }), signal);
  return { title: 'Datacenters', node: h('div', null, h('h1', null, 'Datacenters'), body) };
}
