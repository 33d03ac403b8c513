// @ts-check
/** Custom metrics providers from `metrics_provider_files`, with the provider API of Consul's UI. */

import { login, root, scope, settings } from './api.js';

/** @typedef {{ label: string, desc?: string, value: string }} Stat */
/** @typedef {{ stats?: Record<string, Stat[]> }} ByService */
/**
 * @typedef {object} Provider
 * @property {(options: object) => void} init throws if it cannot work with these options
 * @property {(service: string, dc: string, namespace: string, protocol: string, options: object) => Promise<import('./metrics.js').Series>} serviceRecentSummarySeries
 * @property {(service: string, dc: string, namespace: string, protocol: string, options: object) => Promise<{ stats?: Stat[] }>} serviceRecentSummaryStats
 * @property {(service: string, dc: string, namespace: string, options: object) => Promise<ByService>} upstreamRecentSummaryStats
 * @property {(service: string, dc: string, namespace: string, options: object) => Promise<ByService>} downstreamRecentSummaryStats
 */

/** @type {Map<string, Provider>} */
const registered = new Map();
Object.assign(window, { consul: { registerMetricsProvider: (/** @type {string} */ name, /** @type {Provider} */ one) => registered.set(name, one) } });

/** @type {Promise<Provider> | undefined} */
let ready;

/** @returns {Promise<Provider>} */
async function load() {
  const { metrics_provider: name = '', metrics_provider_options, metrics_proxy_enabled } = settings.UIConfig;
  const url = new URL('assets/compiled-metrics-providers.js', root);
  const script = Object.assign(document.createElement('script'), { src: url.href });
  await new Promise((done, fail) => {
    script.addEventListener('load', done);
    script.addEventListener('error', async () => fail(new Error((await (await fetch(url)).text()).trim())));
    document.head.append(script);
  });
  const provider = registered.get(name);
  if (!provider) throw new Error(`no script in ui_config.metrics_provider_files registers ${JSON.stringify(name)}`);
  /** Queries the metrics backend through the agent's metrics proxy. @param {string} path @param {RequestInit} [init] */
  const through = (path, init = {}) => {
    const secret = login()?.SecretID;
    return fetch(new URL(`v1/internal/ui/metrics-proxy${path}`, root), { ...init, headers: { ...(secret ? { 'X-Consul-Token': secret } : {}), ...init.headers } });
  };
  provider.init({ ...metrics_provider_options, providerOptions: metrics_provider_options ?? {}, metrics_proxy_enabled, fetch: through });
  return provider;
}

/** @param {Stat[] | undefined} stats */
const words = (stats) => (stats || []).slice(0, 4).map((s) => `${s.label} ${s.value}`).join(' · ') || 'no recent traffic';

/**
 * @param {string} service @param {string} protocol
 * @returns {Promise<import('./metrics.js').Numbers>}
 */
export async function around(service, protocol) {
  const provider = await (ready ??= load());
  const [dc, namespace] = [scope.dc || settings.LocalDatacenter, scope.namespace || 'default'];
  const [self, series, made, got] = await Promise.all([
    provider.serviceRecentSummaryStats(service, dc, namespace, protocol, {}), provider.serviceRecentSummarySeries(service, dc, namespace, protocol, {}),
    provider.upstreamRecentSummaryStats(service, dc, namespace, {}), provider.downstreamRecentSummaryStats(service, dc, namespace, {}),
  ]);
  const each = (/** @type {ByService | undefined} */ found) => new Map(Object.entries(found?.stats || {}).map(([name, stats]) => [name, words(stats)]));
  return { self: words(self?.stats), series: series || {}, made: each(made), got: each(got) };
}
