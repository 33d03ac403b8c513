// @ts-check
/** Cluster peerings: their state, and adding and deleting them. */

import { encode, go, link, service } from '../address.js';
import { ask, live, may, scope, settings } from '../api.js';
import { confirmed, copy, dialog, facts, field, h, heading, input, mark, quantity, replace, time, trouble } from '../dom.js';
import { list } from '../list.js';
import { renew } from './service.js';
import { any, bothWays, linked, steady } from './services.js';

/**
 * @typedef {object} Stream the leader's view of a peering
 * @property {string[] | null} ImportedServices
 * @property {string[] | null} ExportedServices
 * @property {string | null} LastHeartbeat
 * @property {string | null} LastReceive
 * @property {string | null} LastSend
 * @property {{ Message: string, Remedy: string, Time: string }} [LastError]
 */
/**
 * @typedef {object} Peering
 * @property {string} ID
 * @property {string} Name
 * @property {string} State
 * @property {string} [PeerID] only on the side that dials
 * @property {Record<string, string>} [Meta]
 * @property {string[]} [PeerServerAddresses]
 * @property {string[]} [ManualServerAddresses]
 * @property {{ Partition: string, Datacenter: string }} Remote
 * @property {Stream} StreamStatus
 */

/** A change of stream state does not wake a blocking query, so peering queries use a short wait. */
export const POLL = { wait: '2s' };
const NEEDS_WRITE = 'Managing peers requires peering = "write".';
/** The health status shown for each peering state, worst first. @type {Record<string, string>} */
const STATES = { FAILING: 'critical', TERMINATED: 'critical', ESTABLISHING: 'warning', PENDING: 'none', DELETING: 'none', ACTIVE: 'passing' };
const TABS = { 'imported-services': 'Imported services', 'exported-services': 'Exported services', addresses: 'Addresses' };

/** @param {Peering} p */
const state = (p) => mark(STATES[p.State] ?? 'none', p.State.toLowerCase());
/** @param {Peering} p */
const rank = (p) => Object.keys(STATES).indexOf(p.State);
/** @param {string | null} when */
const ago = (when) => (when ? time(when) : 'never');

/**
 * A form for a dialog. It cannot be submitted again while a submission is in progress.
 * @param {import('../dom.js').Child} fields @param {string} action @param {() => void} close
 * @param {(form: HTMLElement) => Promise<unknown>} work
 */
function form(fields, action, close, work) {
  const note = h('div');
  const button = h('button.main', { type: 'submit' }, action);
  const node = h('form', { submit }, fields, note, h('div.actions', null, button, h('button', { type: 'button', click: close }, 'Cancel')));
  /** @param {SubmitEvent} event */
  async function submit(event) {
    event.preventDefault();
    replace(note);
    button.setAttribute('disabled', '');
    await work(node).catch((error) => replace(note, trouble(error)));
    button.removeAttribute('disabled');
  }
  return node;
}

/** @param {HTMLInputElement} name */
const nameField = (name) => field('Name of the peer', name, 'How this cluster refers to the other one: lower-case letters, digits and hyphens.');

/** Generates a token and shows it once. @param {Peering} [old] the peering to regenerate it for */
function generate(old) {
  dialog(old ? `Regenerate the token of ${old.Name}` : 'Generate a peering token', (close) => {
    const name = input('name', old?.Name, { required: true, maxlength: 63 });
    const addresses = input('addresses', '', { placeholder: 'host:port, host:port' });
    const fields = [
      old ? h('p', null, 'An unused earlier token stops working. An established connection is not interrupted.') : nameField(name),
      field('External server addresses', addresses, 'Optional. The peer dials these instead of the addresses of the servers.'),
    ];
    return [form(fields, 'Generate token', close, async (node) => {
      const PeerName = name.value.trim();
      const body = { PeerName, Meta: old?.Meta, ServerExternalAddresses: addresses.value.split(/[\s,]+/).filter(Boolean) };
      const { PeeringToken } = await (await ask('peering/token', { method: 'POST', body })).json();
      const done = h('button.main', { type: 'button', click: () => (close(), old || go(`peers/${encode(PeerName)}`)) }, 'Done');
      node.replaceWith(h('div', null, h('p', null, 'Enter this token in the other cluster. It is a secret, works once and is not shown again.', copy(PeeringToken, 'Copy token')),
        h('pre', { tabindex: '0', role: 'group', 'aria-label': 'Peering token' }, PeeringToken), h('div.actions', null, done)));
      done.focus();
    })];
  });
}

/** Establishes a peering with the token of another cluster. @param {Peering} [old] the peering to re-establish */
function establish(old) {
  dialog(old ? `Re-establish the peering with ${old.Name}` : 'Establish a peering', (close) => {
    const name = input('name', old?.Name, { required: true, maxlength: 63 });
    const token = /** @type {HTMLTextAreaElement} */ (h('textarea', { name: 'token', rows: 6, required: true, autocomplete: 'off', spellcheck: 'false' }));
    return [form([!old && nameField(name), field('Peering token', token, 'Generated in the other cluster.')], 'Establish', close, async () => {
      const PeerName = name.value.trim();
      await ask('peering/establish', { method: 'POST', body: { PeerName, Meta: old?.Meta, PeeringToken: token.value.trim() } });
      close();
      if (!old) go(`peers/${encode(PeerName)}`);
    })];
  });
}

/** @param {Peering} p */
function actions(p) {
  const remove = () => confirmed(`Delete the peer ${p.Name}?`, 'Services imported from it are removed, and it loses access to the exported ones. Peering again requires a new token.', 'Delete', async () => {
    await ask(`peering/${encode(p.Name)}`, { method: 'DELETE' });
    go('peers');
  });
  return p.State !== 'DELETING' && [
    h('button', { type: 'button', click: () => (p.PeerID ? establish : generate)(p) }, p.PeerID ? 'Re-establish' : 'Regenerate token'),
    h('button.danger', { type: 'button', click: remove }, 'Delete'),
  ];
}

/** @param {AbortSignal} signal */
async function all(signal) {
  const note = h('div');
  /** @type {ReturnType<typeof list<Peering>>} */
  const rows = list({
    name: 'peers',
    key: (p) => p.ID,
    text: (p) => `${p.Name} ${p.ID}`,
    columns: [{ title: 'State', width: '10rem' }, { title: 'Peer' }, { title: 'Services', width: '24%' }, { title: 'Last heartbeat', width: '18%' }],
    row: (p) => [
      state(p), [h('strong', null, link(`peers/${encode(p.Name)}`, p.Name)), p.StreamStatus.LastError && h('small.reason', null, p.StreamStatus.LastError.Message)],
      h('span', null, `${p.StreamStatus.ImportedServices?.length ?? 0} imported · ${p.StreamStatus.ExportedServices?.length ?? 0} exported`),
      h('span.dim', null, h('span.narrow', null, 'last heartbeat '), ago(p.StreamStatus.LastHeartbeat)),
    ],
    words: { state: any((p, value) => p.State.toLowerCase() === value) },
    filters: linked({ state: Object.keys(STATES).map((name) => [name.toLowerCase(), name.toLowerCase()]) }),
    orders: bothWays({ state: (a, b) => rank(a) - rank(b) || (a.Name < b.Name ? -1 : 1), name: (a, b) => (a.Name < b.Name ? -1 : 1) }),
    empty: 'No peers yet. To add one, generate a token in one cluster and enter it in the other.',
  });
  const same = steady((/** @type {Peering} */ p) => p.ID);
  live('peerings', POLL, (found) => rows.show(same(found)), (error) => replace(note, trouble(error)), signal);
  const add = (await may('peering', 'write'))
    ? [h('button', { type: 'button', click: () => generate() }, 'Generate token'), h('button', { type: 'button', click: () => establish() }, 'Enter token')]
    : h('span.dim', null, NEEDS_WRITE);
  return { title: 'Peers', node: h('div', null, heading('Peers', add), note, rows.node), stop: rows.stop };
}

/** @param {Peering} p @param {string} tab */
function section(p, tab) {
  /** @param {import('../dom.js').Child[]} items @param {string} none */
  const lines = (items, none) => (items.length ? h('ul', null, items.map((item) => h('li', null, item))) : h('p.dim', null, none));
  /** Renders service names, which are `namespace/name` outside the default namespace. @param {string[] | null} names @param {string} peer */
  const services = (names, peer) => (names || []).map((full) => {
    const slash = full.indexOf('/');
    return service(full.slice(slash + 1), { peer, namespace: full.slice(0, Math.max(slash, 0)) }, full);
  });
  if (tab === 'exported-services') return lines(services(p.StreamStatus.ExportedServices, ''), `No services are exported to ${p.Name}.`);
  if (tab === 'imported-services') return lines(services(p.StreamStatus.ImportedServices, p.Name), `No services are imported from ${p.Name}.`);
  return lines(p.ManualServerAddresses ?? p.PeerServerAddresses ?? [], `${p.Name} dials this cluster, so its addresses are not known.`);
}

/** @param {string} name @param {string} tab @param {AbortSignal} signal */
async function one(name, tab, signal) {
  const can = await may('peering', 'write');
  const [summary, body] = [h('div'), h('div')];
  const buttons = h('div.actions', null, !can && h('span.dim', null, NEEDS_WRITE));
  let offered = '';
  live(`peering/${encode(name)}`, POLL, (/** @type {Peering} */ p) => {
    const { LastError: error, LastHeartbeat, LastReceive, LastSend } = p.StreamStatus;
    renew(summary, facts({
      State: state(p), Role: p.PeerID ? 'Dialer' : 'Acceptor', Datacenter: p.Remote.Datacenter, Partition: p.Remote.Partition,
      'Last heartbeat': ago(LastHeartbeat), 'Last received': ago(LastReceive), 'Last sent': ago(LastSend),
      Services: `${quantity(p.StreamStatus.ImportedServices?.length ?? 0, 'services')} imported, ${p.StreamStatus.ExportedServices?.length ?? 0} exported`,
      Metadata: Object.entries(p.Meta || {}).map(([key, value]) => `${key}=${value}`).join(', '), ID: p.ID,
    }), error && h('div.trouble', null, facts({ 'Last error': error.Message, Time: time(error.Time), Remedy: error.Remedy })));
    renew(body, section(p, tab));
    // Keep the buttons unless their inputs change, so that a refresh does not swallow a click.
    const now = JSON.stringify([p.ID, p.PeerID, p.Meta, p.State === 'DELETING']);
    if (can && now !== offered) replace(buttons, actions(p));
    offered = now;
  }, (error) => (replace(summary, trouble(error)), replace(body), replace(buttons)), signal);
  const tabs = h('nav.tabs', { 'aria-label': `${name} sections` }, Object.entries(TABS).map(([key, title]) => {
    const entry = link(`peers/${encode(name)}/${key}`, title);
    if (key === tab) entry.setAttribute('aria-current', 'page');
    return entry;
  }));
  return { title: name, node: h('div', null, h('p.crumbs', null, link('peers', 'Peers')), h('h1', null, name), buttons, summary, tabs, body) };
}

/** @param {import('../main.js').Context} context */
export function show({ rest: [name, tab], signal }) {
  // The peering API serves only the agent's own datacenter.
  if (scope.dc) return { title: 'Peers', node: h('div', null, h('h1', null, 'Peers'), h('p', null, `This agent shows only the peers of ${settings.LocalDatacenter}. Open the UI of an agent in ${scope.dc}.`)) };
  return name ? one(name, tab in TABS ? tab : 'imported-services', signal) : all(signal);
}
