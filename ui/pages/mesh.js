// @ts-check
/** The service graph of a namespace, and its connections with the intentions that decide them. */

import { service } from '../address.js';
import { scope, settings } from '../api.js';
import { h, input, mark, quantity, replace, select as chooser, trouble } from '../dom.js';
import { list } from '../list.js';
import { EDGES_MAX, NODES_MAX, access, connections, join, samplesOf, select } from '../graph-model.js';
import { draw, legend, where } from '../graph-view.js';
import { elsewhere, measured, ofNamespace, shown, trend } from '../metrics.js';
import { mesh, steady } from './services.js';
import { LOOK, curves, decision } from './service.js';

/** @typedef {import('../graph-model.js').Call} Call */
/** @typedef {import('../graph-model.js').Connection} Connection */
/** @typedef {{ Services: import('./services.js').Service[], Calls: Call[], DefaultAllow: boolean, Graph: import('../graph-model.js').Configured }} Mesh */

const WINDOWS = ['5m', '1m', '15m', '1h'];
/** @type {import('../graph-model.js').Measured} */
const UNMEASURED = { calls: [], listeners: [] };

const ACCESS = ['denied', 'by-request', 'unknown', 'allowed'];

/** @param {string} name @param {import('../graph-model.js').Place} [place] */
const end = (name, place = {}) => [h('strong', null, place.external ? name : service(name, place)), ' ', h('small', null, where(place))];

/** @param {Call} call */
const reason = ({ Intention }) => (Intention === undefined ? 'not evaluated here' : Intention ? `intention ${Intention}` : 'default policy');

/** What the graph leaves out, and why. @param {ReturnType<typeof select>} graph @param {Mesh} seen @param {boolean} filtered */
const omissions = ({ edges, hidden }, seen, filtered) => [
  !edges.length && 'No edges to draw.',
  hidden.limit > 0 && `${quantity(hidden.limit, 'edges')} cut off: the graph shows at most ${NODES_MAX} services and ${EDGES_MAX} edges, failing and busy ones first. Choose a service to see its surroundings.`,
  hidden.idle > 0 && `${quantity(hidden.idle, 'idle edges')} hidden.`,
  (hidden.implied > 0 || seen.Graph.ImpliedOmitted) && 'Connections that only a wildcard intention or the default policy allows are drawn when they carry traffic.',
  filtered && 'Some services or routes are hidden because your token cannot read them.',
];

/**
 * The card with the chart of the chosen edge or service.
 * @param {(ends: import('../graph-model.js').Ends, signal: AbortSignal) => Promise<import('../metrics.js').Series>} load @param {AbortSignal} signal
 */
function chartCard(load, signal) {
  const [title, body] = [h('strong'), h('div')];
  const node = h('section.card.trend', { 'aria-label': 'Traffic of the last minutes', hidden: true }, title, h('button.quiet', { type: 'button', 'aria-label': 'Close the chart', click: () => choose() }, '✕'), body);
  /** @type {import('../graph-view.js').Subject | undefined} */
  let subject;
  let loading = new AbortController();
  async function refresh() {
    loading.abort();
    loading = new AbortController();
    const own = AbortSignal.any([signal, loading.signal]);
    if (!subject) return;
    const content = await load(subject.ends, own).then((series) => curves(series) ?? h('p.dim', null, series.data?.length ? 'Too few measurements for a chart yet.' : 'No traffic in the last minutes.'), trouble);
    if (!own.aborted) replace(body, content);
  }
  /** @param {typeof subject} [next] nothing closes the card */
  function choose(next) {
    subject = next;
    node.hidden = !next;
    replace(title, next?.title);
    replace(body, h('p.dim', null, 'Loading…'));
    refresh();
  }
  return { node, choose, refresh };
}

/** @param {import('../main.js').Context} context */
export function show({ signal }) {
  const query = new URLSearchParams(location.search);
  const here = { dc: scope.dc || settings.LocalDatacenter, partition: scope.partition || settings.LocalPartition || 'default', namespace: scope.namespace.toLowerCase() || 'default' };
  const live = measured() && !elsewhere();
  const given = query.get('window')?.match(/^[1-9]\d{0,3}[smh]$/)?.[0] ?? WINDOWS[0];
  const window = chooser('window', [...new Set([...WINDOWS, given])].map((w) => [w, `Last ${w}`]), given, { 'aria-label': 'Time window' });
  const focus = chooser('service', [], '', { 'aria-label': 'Service whose callers and upstreams are shown' });
  const idle = input('idle', '', { type: 'checkbox', checked: query.has('idle') });
  const [size, note, remarks, edges] = [h('output.count'), h('div'), h('p.dim'), h('div')];
  const canvas = h('div.graph', { tabindex: '0', role: 'region', 'aria-label': 'Service graph' });
  let [traffic, focused, part, drawn] = [UNMEASURED, query.get('service') ?? '', false, ''];
  /** @type {Mesh | undefined} */
  let seen;
  /** @type {ReturnType<typeof list<Connection>>} */
  const calls = list({
    name: 'connections',
    key: (c) => c.id,
    text: (c) => `${c.Source} ${c.Destination}`,
    columns: [{ title: 'Source' }, { title: 'Access', width: '9.5rem' }, { title: 'Destination' }, { title: 'Decided by' }, ...(live ? [{ title: 'Traffic', width: '27%' }] : [])],
    row: (c) => [end(c.Source, c.from), c.Allowed === undefined ? mark('none', 'unknown') : decision(c, () => {}), end(c.Destination, c.Place), h('span.dim', null, reason(c)), ...(live ? [shown(c.traffic)] : [])],
    words: { access: (c, value) => access(c) === value, source: (c, v) => c.Source.toLowerCase() === v, destination: (c, v) => c.Destination.toLowerCase() === v },
    filters: { access: [['denied', 'denied'], ['allowed', 'allowed'], ['by-request', 'app aware'], ['unknown', 'unknown']] },
    orders: { decision: (a, b) => ACCESS.indexOf(access(a)) - ACCESS.indexOf(access(b)) || (a.Source < b.Source ? -1 : 1), source: (a, b) => (a.Source < b.Source ? -1 : 1), destination: (a, b) => (a.Destination < b.Destination ? -1 : 1) },
    empty: 'No connections between mesh services. Define upstreams in their proxy registrations.',
  });
  const same = steady((/** @type {Connection} */ c) => c.id);
  const chart = chartCard(async (ends, own) => {
    if (!seen || traffic === UNMEASURED) throw new Error('Metrics are not available.');
    return trend(samplesOf(join(seen, traffic, here, part), traffic, here, ends), here.dc, window.value, own);
  }, signal);

  /** @param {ReturnType<typeof select>} graph */
  function paint(graph) {
    const text = JSON.stringify([graph.nodes, graph.edges]);
    if (text === drawn) return;
    drawn = text;
    const made = graph.edges.length ? draw(graph, remarks.clientWidth - 2, live ? chart.choose : undefined) : undefined;
    const link = canvas.contains(document.activeElement) && document.activeElement?.getAttribute('href');
    canvas.replaceChildren(made?.picture ?? '');
    edges.replaceChildren(made?.rows ?? '');
    [...canvas.querySelectorAll('a')].find((a) => a.getAttribute('href') === link)?.focus({ preventScroll: true });
  }

  function update() {
    if (!seen) return;
    const whole = join(seen, traffic, here, part);
    const graph = select(whole, { idle: idle.checked, focus: focused });
    paint(graph);
    size.textContent = `${quantity(graph.nodes.length, 'services')}, ${quantity(graph.edges.length, 'edges')}${graph.hidden.limit ? ` (${graph.hidden.limit} more cut off)` : ''}`;
    const why = live ? traffic !== UNMEASURED && !graph.measured && 'Prometheus reports no traffic in this window.'
      : measured() ? 'Traffic is shown only for the local datacenter.' : 'Set ui_config.metrics_provider = "prometheus" and metrics_proxy to see traffic.';
    remarks.textContent = [graph.measured && 'Click an edge or a service for a chart of its traffic.', ...omissions(graph, seen, part), why].filter(Boolean).join(' ');
    const names = [...new Set(['', ...seen.Graph.Nodes.map((n) => n.Name), focused])];
    if (names.join() !== [...focus.options].map((o) => o.value).join() || !focus.length) {
      replace(focus, names.map((name) => h('option', { value: name, selected: name === focused }, name || 'All services')));
    }
    calls.show(same(connections(whole, seen.Calls)), part);
  }

  let polling = new AbortController();
  /** Reads the traffic immediately and then periodically, replacing any earlier polling loop. */
  async function poll() {
    polling.abort();
    polling = new AbortController();
    const own = AbortSignal.any([signal, polling.signal]);
    const seconds = parseInt(window.value) * (window.value.endsWith('s') ? 1 : 60);
    while (!own.aborted) {
      try {
        if (!document.hidden) traffic = await ofNamespace(here, window.value, own);
        replace(note);
      } catch (error) {
        if (own.aborted) return;
        // Clear the metrics, so that stale values do not look current.
        traffic = UNMEASURED;
        replace(note, trouble(`Metrics unavailable: ${error instanceof Error ? error.message : error}`));
      }
      update();
      if (!document.hidden) chart.refresh();
      await new Promise((done) => setTimeout(done, Math.min(LOOK, seconds * 250)));
    }
  }

  /** @param {Event} event */
  function change({ target }) {
    focused = focus.length ? focus.value : focused;
    const next = new URLSearchParams(location.search);
    for (const [name, value] of Object.entries({ service: focused, window: window.value !== WINDOWS[0] && window.value, idle: idle.checked && 'true' })) {
      if (value) next.set(name, value); else next.delete(name);
    }
    history.replaceState(history.state, '', next.size ? `?${next}` : location.pathname);
    if (target === window) poll(); else update();
  }

  if (live) poll();
  mesh((/** @type {Mesh} */ found, filtered) => {
    const isFirst = !seen;
    [seen, part] = [found, filtered];
    update();
    // Scroll to the connection list below the graph when following the overview page's link to denied connections.
    if (isFirst && query.has('access')) calls.node.scrollIntoView({ block: 'nearest' });
  }, (error) => replace(canvas, trouble(error)), signal, { graph: '' });
  return {
    title: 'Mesh',
    node: h('div', null, h('h1', null, 'Mesh'), h('div.bar', { change }, focus, live && [window, h('label', null, idle, ' Show idle edges')], size), canvas, legend(), remarks, note,
      h('details', null, h('summary', null, 'The graph as a table'), edges), h('h2', null, 'Connections'), calls.node, chart.node),
    stop: calls.stop,
  };
}
