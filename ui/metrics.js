// @ts-check
/** Mesh traffic metrics: Envoy's statistics from Prometheus through the agent's metrics proxy, or from a custom provider. */

import { read, scope, settings } from './api.js';
import { failures } from './graph-model.js';

/** @typedef {{ rate?: number, errors?: number, refused?: number, forbidden?: number, slow?: number, bytes?: number }} Traffic requests per second, shares of 5xx, 4xx and 403, p99 in ms; bytes per second where there are no requests */
/** @typedef {{ unitSuffix?: string, labels?: Record<string, string>, data?: Record<string, number>[] }} Series time series by label; `time` of each point in ms */
/** @typedef {{ self: string, series: Series, made: Map<string, string>, got: Map<string, string> }} Numbers the formatted metrics of a service, its upstreams and its downstreams */

/** Whether Prometheus can be queried. */
export const measured = () => settings.UIConfig?.metrics_provider === 'prometheus' && Boolean(settings.UIConfig?.metrics_proxy_enabled);
/** Whether any metrics provider is available. */
export const known = () => measured() || !['', 'prometheus'].includes(settings.UIConfig?.metrics_provider ?? '');

/** Prometheus queries take no datacenter or tenancy parameters. */
const ANYWHERE = { dc: undefined, ns: undefined, partition: undefined };
const CLUSTERS = 'envoy_cluster_upstream';
const ENDS = ['consul_source_service', 'consul_destination_service'];
/** The time range of a chart and its step, in seconds. */
const [SPAN, STEP] = [900, 15];

/**
 * Fetches the traffic metrics from and to a namespace, with ten Prometheus queries however many services it has.
 * @param {import('./graph-model.js').Here} here @param {string} window a Prometheus duration @param {AbortSignal} signal
 * @returns {Promise<import('./graph-model.js').Measured>}
 */
export async function ofNamespace({ dc, partition, namespace }, window, signal) {
  const is = (/** @type {string} */ label, /** @type {string} */ value) => `consul_source_${label}=${JSON.stringify(value)}`;
  const from = [is('datacenter', dc), is('partition', partition), is('namespace', namespace)].join();
  const to = `${is('datacenter', dc)},consul_destination_full_target=~${JSON.stringify(`.*[.]${namespace.replace(/[^\w-]/g, '.')}[.].*`)}`;
  /** @param {string[]} more labels @param {string[]} of @param {string} family */
  const samples = async (more, of, family) => {
    const by = ['consul_source_service', 'consul_source_version', ...more];
    const found = await numbers(by, of, signal, { family, window, refused: true });
    return [...found].map(([key, traffic]) => ({ labels: Object.fromEntries(key.split('\0').map((value, i) => [by[i], value])), traffic }));
  };
  const [calls, listeners] = await Promise.all([
    samples(['consul_source_namespace', 'consul_source_partition', 'consul_destination_full_target'], [`${from},consul_destination_full_target!=""`, to], CLUSTERS),
    samples(['envoy_http_conn_manager_prefix', 'consul_upstream_service', 'consul_upstream_namespace'], [`${from},envoy_http_conn_manager_prefix=~".*public_listener|upstream.*"`], 'envoy_http_downstream'),
  ]);
  return { calls, listeners };
}

/**
 * @param {string} service @param {string} protocol @param {AbortSignal} signal
 * @returns {Promise<Numbers>}
 */
export async function around(service, protocol, signal) {
  if (!measured()) return (await import('./provider.js')).around(service, protocol);
  const [source, destination] = ENDS;
  const of = (/** @type {string} */ end) => [`${end}=${JSON.stringify(service)}`];
  const [self, made, got, series] = await Promise.all([
    numbers([destination], of(destination), signal), numbers([destination], of(source), signal), numbers([source], of(destination), signal),
    curve(of(destination), signal),
  ]);
  const words = (/** @type {Map<string, Traffic>} */ all) => new Map([...all].map(([name, t]) => [name, shown(t)]));
  return { self: shown(self.get(service)), series, made: words(made), got: words(got) };
}

/** Builds PromQL sums of rates. @param {string[]} of selectors, any of which may match @param {string[]} by labels to group by */
const sums = (of, by, window = '5m') => (/** @type {string} */ metric, more = '', also = '') =>
  `sum(${of.map((selector) => `rate(${metric}{${selector}${more}}[${window}])`).join(' or ')}) by (${also}${by})`;

/**
 * @param {string[]} by labels to group by @param {string[]} of selectors of the calls @param {AbortSignal} signal
 * @param {{ family?: string, window?: string, refused?: boolean }} [options] the prefix of the metrics, and whether to ask for 4xx too
 * @returns {Promise<Map<string, Traffic>>}
 */
async function numbers(by, of, signal, { family = CLUSTERS, window, refused } = {}) {
  const sum = sums(of, by, window);
  const share = (/** @type {number} */ digit) => `${sum(`${family}_rq_xx`, `,envoy_response_code_class="${digit}"`)} / ${sum(`${family}_rq_xx`)}`;
  const queries = {
    rate: sum(`${family}_rq_completed`),
    errors: share(5),
    slow: `histogram_quantile(0.99, ${sum(`${family}_rq_time_bucket`, '', 'le,')})`,
    ...(refused && { refused: share(4) }),
    // Only cluster metrics count individual status codes.
    ...(family === CLUSTERS && { forbidden: `${sum(`${family}_rq`, ',envoy_response_code="403"')} / ${sum(`${family}_rq_xx`)}` }),
    ...(family === CLUSTERS && { bytes: `${sum(`${family}_cx_rx_bytes_total`)} + ${sum(`${family}_cx_tx_bytes_total`)}` }),
  };
  /** @type {Map<string, Traffic>} */
  const out = new Map();
  await Promise.all(Object.entries(queries).map(async ([name, query]) => {
    const answer = await read('internal/ui/metrics-proxy/api/v1/query', { query, ...ANYWHERE }, signal);
    for (const { metric, value } of answer.data?.result || []) {
      const number = Number(value[1]);
      const key = by.map((label) => metric[label]).join('\0');
      if (Number.isFinite(number)) out.set(key, { ...out.get(key), [name]: number });
    }
  }));
  return out;
}

/** @param {string} query @param {AbortSignal} signal @returns {Promise<{ metric: Record<string, string>, values?: [number, string][] }[]>} */
async function range(query, signal) {
  const end = Math.floor(Date.now() / 1000);
  const answer = await read('internal/ui/metrics-proxy/api/v1/query_range', { query, start: String(end - SPAN), end: String(end), step: String(STEP), ...ANYWHERE }, signal);
  return answer.data?.result || [];
}

/**
 * The last minutes of some samples of `ofNamespace`: their requests, or their bytes if they have none.
 * @param {Record<string, string>[]} samples the labels of each, all of clusters or all of listeners
 * @param {string} dc @param {string} window a Prometheus duration @param {AbortSignal} signal @returns {Promise<Series>}
 */
export async function trend(samples, dc, window, signal) {
  if (!samples.length) return {};
  const anyOf = (/** @type {string} */ label) => [...new Set(samples.map((one) => one[label].replace(/[^\w~-]/g, (sign) => (sign < '\x80' ? `\\${sign}` : sign))))].join('|');
  const of = [[`consul_source_datacenter=${JSON.stringify(dc)}`, ...Object.keys(samples[0]).map((label) => `${label}=~${JSON.stringify(anyOf(label))}`)].join()];
  const isListener = 'envoy_http_conn_manager_prefix' in samples[0];
  const requests = await curve(of, signal, window, isListener);
  if (isListener || requests.data?.some((point) => point.Successes || point.Errors)) return requests;
  const sum = sums(of, [], window);
  const [bytes] = await range(`${sum(`${CLUSTERS}_cx_rx_bytes_total`)} + ${sum(`${CLUSTERS}_cx_tx_bytes_total`)}`, signal);
  const data = (bytes?.values ?? []).map(([time, value]) => ({ time: time * 1000, Throughput: Number(value) / 1024 }));
  return data.some((point) => point.Throughput) ? { unitSuffix: ' KB/s', labels: { Throughput: 'Sent and received' }, data } : {};
}

/**
 * @param {string[]} of selectors of the calls @param {AbortSignal} signal @param {string} [window]
 * @param {boolean} [isListener] listeners count only classes of status codes
 * @returns {Promise<Series>}
 */
async function curve(of, signal, window, isListener = false) {
  const [name, code] = isListener ? ['envoy_http_downstream_rq_xx', 'envoy_response_code_class'] : [`${CLUSTERS}_rq`, 'envoy_response_code'];
  /** @type {Map<number, Record<string, number>>} */
  const points = new Map();
  for (const { metric, values } of await range(sums(of, [code], window)(name), signal)) {
    const label = /^(5|403)/.test(metric[code]) ? 'Errors' : 'Successes';
    for (const [time, value] of values || []) {
      const point = points.get(time) ?? { time: time * 1000, Successes: 0, Errors: 0 };
      point[label] += Number(value) || 0;
      points.set(time, point);
    }
  }
  return { unitSuffix: '/s', labels: { Successes: 'All other responses', Errors: `Responses with a 5xx ${isListener ? '' : 'or 403 '}status` }, data: [...points.values()].sort((a, b) => a.time - b.time) };
}

/** @param {number} n */
const number = (n) => (n > 0 && n < 0.05 ? '<0.1' : n < 10 ? n.toFixed(1) : n < 10_000 ? String(Math.round(n)) : `${Math.round(n / 1000)}k`);
/** @param {number} n */
export const rate = (n) => `${number(n)}/s`;

/** @param {Traffic | undefined} t */
export function shown(t) {
  // Without a request rate, show throughput: an Envoy cluster that carries TCP may report a rate of zero.
  if (!t?.rate) return t?.bytes ? `${number(t.bytes / 1024)} KB/s` : 'no recent traffic';
  const percent = (/** @type {number} */ share) => `${(share * 100).toFixed(1)} %`;
  const forbidden = !t.forbidden ? '' : t.errors ? ` (403: ${percent(t.forbidden)})` : ' (403)';
  return [rate(t.rate), `${percent(failures(t))} errors${forbidden}`, t.slow !== undefined && `p99 ${Math.round(t.slow)} ms`].filter(Boolean).join(' · ');
}

/** Whether a remote datacenter is selected, for which no metrics are available. */
export const elsewhere = () => Boolean(scope.dc) && scope.dc !== settings.LocalDatacenter;
