// Config entries, gateways, and the pages that show their effect.
import assert from 'node:assert/strict';
import { as, json, played } from './outages.mjs';

/** @typedef {Record<string, any>} Tools the browser and its helpers */

const LONG = 'customer-notification-preferences-synchronizer-eu-central-1';

/** Opens a page of the namespace `mall`. @param {Tools} t @param {string} path */
const open = (t, path) => t.goto(`../~mall/dc1/${path}`);
/** @param {Tools} t @param {string} Kind @param {string} Name @param {object} fields */
const entry = (t, Kind, Name, fields) => t.put('config?ns=mall', { Kind, Name, ...fields });
/** @param {Tools} t @param {string} path */
const stored = async (t, path) => (await fetch(new URL(`v1/config/${path}?ns=mall`, t.OPEN))).text();

/** Edits the config entry's text, and requests the plan of the change. @param {Tools} t @param {string | RegExp} from @param {string} to */
async function review(t, from, to) {
  await t.sees('Review changes');
  await t.write((await t.page.$eval('textarea', (area) => area.value)).replace(from, to));
  await t.button('Review changes');
}

/** @param {Tools} t */
async function save(t) {
  await t.button('Save');
  await t.sees('Modify index');
}

/** @param {Tools} t */
async function setUp(t) {
  await t.put('namespace', { Name: 'mall' });
  const register = (/** @type {object} */ Service) => t.put('catalog/register?ns=mall', { Node: 'mall', Address: '127.0.0.9', Service });
  for (const name of ['front', 'basket', LONG]) {
    const Upstreams = name === 'front' ? [{ DestinationName: 'basket', LocalBindPort: 2 }] : [];
    await register({ Service: name, Tags: [LONG.repeat(3), 'x', 'y'] });
    await register({ Kind: 'connect-proxy', Service: `${name}-proxy`, Port: 1, Proxy: { DestinationServiceName: name, Upstreams } });
    await entry(t, 'service-defaults', name, { Protocol: 'http' });
  }
  await register({ Kind: 'api-gateway', Service: 'door', Port: 1 });
  await entry(t, 'api-gateway', 'door', { Listeners: [{ Name: 'http', Port: 8080, Protocol: 'http' }] });
  for (const [Name, SectionName] of [['front', 'http'], ['basket', 'htp']]) {
    await entry(t, 'http-route', Name, { Parents: [{ Name: 'door', SectionName }], Rules: [{ Services: [{ Name }] }] });
  }
  await entry(t, 'service-router', 'basket', { Routes: [{ Match: { HTTP: { PathPrefix: '/notify' } }, Destination: { Service: LONG, Fault: { Delay: { Fixed: '1s' } } } }] });
  await entry(t, 'service-intentions', '*', { Sources: [{ Name: '*', Action: 'deny' }] });
  await entry(t, 'service-intentions', 'basket', { Sources: [{ Name: 'front', Action: 'allow' }] });
}

/** The overview, the list and the graph agree, and show whole names. @param {Tools} t */
async function agreement(t) {
  const clipped = (/** @type {string} */ selector) => t.page.$$eval(selector, (all) => all.filter((one) => one.scrollWidth > one.clientWidth).map((one) => one.textContent));
  await open(t, 'overview');
  await t.sees(/Mesh connections\s+3\s+✕\s+2 denied[^]*failure tolerance[^]*Health checks/);
  await t.click('.tiles a[href$=denied]');
  await t.sees('2 of 3 connections');
  assert.equal((await t.page.$$('.graph .edge.denied')).length, 2);
  assert.deepEqual(await clipped('.node a, .rows td'), []);
  await t.everyLook('denied-connections');
  await open(t, 'services');
  await t.sees('+2 more');
  assert.deepEqual(await clipped('.rows td'), []);
  await t.everyLook('long-names');
}

/** Uses the UI to find and fix a route that is not bound to its gateway. @param {Tools} t */
async function repair(t) {
  await open(t, 'services/door/routing');
  await t.sees(/valid\s+http\s+8080[^]*not bound\s+mall\/basket[^]*no listener "htp"[^]*✓\s+bound\s+mall\/front/);
  await t.everyLook('gateway');
  await open(t, 'config-entries?kind=http-route');
  await t.sees(/1 problem\s+http-route\s+basket[^]*ok\s+http-route\s+front/);
  await t.everyLook('entries');
  await t.click('.rows a');
  await t.sees(/not served[^]*FailedToBind/);
  await t.page.waitForSelector('.editor');
  await t.everyLook('entry');
  await t.click('a[href$="/edit"]');
  await review(t, '"htp"', '"http"');
  await t.sees('1 problem resolved');
  // This write raises the route's index, but must not count as a conflict.
  await entry(t, 'api-gateway', 'door', { Listeners: [{ Name: 'http', Port: 8081, Protocol: 'http' }] });
  await save(t);
  await t.sees(/No problems found[^]*Bound: True/);
}

/** A plan writes nothing and is valid only for its text. Saving never overwrites a concurrent change. @param {Tools} t */
async function planned(t) {
  const path = 'service-intentions/basket';
  await open(t, `config-entries/${path}/edit`);
  await review(t, '"allow"', '"deny"');
  await t.sees(/"allow"\s+"deny"[^]*denied\s+\S*front → \S*basket/);
  await t.everyLook('plan');
  assert.match(await stored(t, path), /"allow"/);
  await t.click('.code >>> .cm-line');
  await t.page.keyboard.type(' ');
  await t.page.waitForSelector('.plan:empty');
  await review(t, '"basket"', '"other"');
  await t.sees('cannot be changed');
  await review(t, '"other"', '"basket"');
  await entry(t, 'service-intentions', 'basket', { Sources: [{ Name: 'theirs', Action: 'allow' }] });
  await t.button('Save');
  await t.sees(/Conflict: this entry[^]*theirs/);
  assert.match(await stored(t, path), /theirs/);
  await t.button('Review against this version');
  await save(t);
  assert.match(await stored(t, path), /"deny"/);

  await open(t, 'config-entries/service-router/basket/edit');
  await review(t, /,\s*"Fault": [^}]*\}\s*\}/, '');
  await save(t);
  assert.doesNotMatch(await stored(t, 'service-router/basket'), /Fault/);

  await open(t, 'config-entries/service-defaults/basket/delete');
  await t.sees('The servers would refuse this change');
  assert.equal(await t.page.$('.plan button'), null);
}

/** @param {Tools} t */
async function createAndDelete(t) {
  await open(t, 'config-entries/create');
  await review(t, '""', '"front"');
  await t.sees('already exists');
  await review(t, '"front"', '"new", "Nonsense": 9007199254740993');
  await t.sees('Nonsense');
  assert.equal(await t.page.$('.plan button'), null);
  await t.accessible('new entry');
  await review(t, 'Nonsense', 'MaxInboundConnections');
  await save(t);
  assert.match(await stored(t, 'service-defaults/new'), /9007199254740993/);
  await t.click('a[href$="/edit"]');
  await t.button('Review changes');
  await t.sees('No changes to');
  await open(t, 'config-entries/service-defaults/new/delete');
  await t.button('Delete');
  await t.sees('Create entry');
  assert.match(await stored(t, 'service-defaults/new'), /not found/);
}

/** A list of entries is saved in one write, or not at all. @param {Tools} t */
async function several(t) {
  const resolvers = ['left', 'right'].map((Name) => ({ Kind: 'service-resolver', Name, ConnectTimeout: '3s' }));
  await open(t, 'config-entries/create');
  await review(t, /[^]*/, JSON.stringify(resolvers));
  await t.sees('Save 2 entries');
  await entry(t, 'service-resolver', 'right', {});
  await t.button('Save 2 entries');
  await t.sees('Nothing was saved');
  assert.match(await stored(t, 'service-resolver/left'), /not found/);
  await t.button('Review changes');
  await t.sees(/Updates service-resolver\/mall\/right/);
  await t.button('Save 2 entries');
  await t.sees(/service-resolver\s+left/);
  const [left, right] = await Promise.all(resolvers.map(async ({ Name }) => JSON.parse(await stored(t, `service-resolver/${Name}`)).ModifyIndex));
  assert.equal(left, right);
}

/** HCL is read as `config write` reads it, and an ambiguous text is refused. @param {Tools} t */
async function inHcl(t) {
  await open(t, 'config-entries/create');
  for (const [text, wanted] of [
    ['Kind = "mesh"\n\nkind = "mesh"', 'Line 3: kind is set twice'], ['{"Kind": "a",\n"Name": "b", "name": "c"}', 'Line 2: "name" is set twice'],
    ['Kind = "mesh"\nTLS {\n  a = 5s\n}', 'Line 3: 5s is not a decimal number'],
  ]) {
    await review(t, /[^]*/, text);
    await t.sees(wanted);
  }
  await review(t, /[^]*/, `# Two blocks are a list.
    kind = "service-resolver", name = "hcl"
    Subsets "v1" { Filter = "Service.Meta.v == \\"1\\"" }
    Subsets "v2" { OnlyPassing = true }
    Failover = { "*" = { Datacenters = ["dc2"] } }`);
  await save(t);
  const { Subsets, Failover } = JSON.parse(await stored(t, 'service-resolver/hcl'));
  assert.deepEqual([Subsets.v1.Filter, Subsets.v2.OnlyPassing, Failover['*'].Datacenters], ['Service.Meta.v == "1"', true, ['dc2']]);
}

/** An edge and a service of the graph show a chart of their own calls. @param {Tools} t */
async function charts(t) {
  const metric = { consul_source_service: 'front', consul_source_namespace: 'mall', consul_destination_full_target: 'basket.mall.dc1.internal.domain' };
  /** @type {(string | null)[]} */
  const ranges = [];
  const prometheus = (/** @type {string} */ path, /** @type {URLSearchParams} */ query) => {
    if (path.endsWith('/query_range')) return ranges.push(query.get('query')), json({ data: { result: [{ metric: { envoy_response_code: '503' }, values: [[0, '4'], [120, '2']] }] } });
    return path.endsWith('/query') && json({ data: { result: query.get('query')?.includes('upstream_rq_completed') ? [{ metric, value: [0, '2'] }] : [] } });
  };
  await played(t, prometheus, async () => {
    await open(t, 'mesh');
    await t.click('.edge .rate');
    await t.sees(/front → basket\s[^]*Errors 2.0\/s\s+Last 2 minutes, peak 4.0\/s/);
    assert.match(ranges[0] ?? '', /source_service=~"front".*full_target=~"basket\\\\.mall/);
    await t.accessible('chart');
    await t.click('.node[aria-label=basket] > .head > div + div');
    await t.sees(/To basket\s[^]*Errors 2.0/);
  });
}

/** Without requests, the chart shows bytes, and without those it says so. @param {Tools} t */
async function tcpChart(t) {
  const metric = { consul_source_service: 'front', consul_source_namespace: 'mall', consul_destination_full_target: 'basket.mall.dc1.internal.domain' };
  let bytes = ['4096', '1536'];
  const prometheus = (/** @type {string} */ path, /** @type {URLSearchParams} */ query) => {
    const isBytes = /rx_bytes_total\{.*source_service.* \+ .*tx_bytes_total\{/.test(query.get('query') ?? '');
    // An Envoy cluster that carries TCP may report zero requests.
    const values = (isBytes ? bytes : ['0', '0']).map((value, at) => [at * 120, value]);
    if (path.endsWith('/query_range')) return json({ data: { result: [{ metric: isBytes ? {} : { envoy_response_code: '200' }, values }] } });
    return path.endsWith('/query') && json({ data: { result: isBytes ? [{ metric, value: [0, '1536'] }] : [] } });
  };
  await played(t, prometheus, async () => {
    await open(t, 'mesh');
    await t.click('.edge .rate');
    await t.sees(/front → basket\s[^]*Throughput 1.5 KB\/s\s+Last 2 minutes, peak 4.0 KB\/s/);
    bytes = ['0', '0'];
    await t.click('.node[aria-label=basket] > .head > div + div');
    await t.sees(/To basket\s[^]*No traffic in the last minutes/);
  });
}

/** Data that failed to load or is hidden is not reported as healthy. @param {Tools} t */
async function unknown(t) {
  await played(t, (path) => path.startsWith('config-') && { status: 500, body: 'out of order' }, async () => {
    await open(t, 'overview');
    await t.sees(/Config problems\s+\?\s+–\s+unknown/);
    await t.click('.tiles a[href$=config-entries]');
    await t.sees(/Problems are unknown.*out of order[^]*unknown\s+api-gateway/);
    await open(t, 'config-entries/http-route/front/delete');
    await t.sees(/effect of this change is unknown[^]*Delete without a plan/);
  });
  await t.put('config', { Kind: 'api-gateway', Name: 'door', Listeners: [{ Name: 'http', Port: 80, Protocol: 'http' }] }, t.CLOSED, t.ROOT);
  await as(t, 'service "door" { policy = "read" }', 'config-entries/api-gateway/door');
  await t.sees(/Editing requires mesh = "write"[^]*Viewing routes requires mesh = "read"/);
}

/** @param {Tools} t */
export async function entries(t) {
  await setUp(t);
  await agreement(t);
  await charts(t);
  await tcpChart(t);
  await repair(t);
  await planned(t);
  await createAndDelete(t);
  await several(t);
  await inHcl(t);
  await unknown(t);
}
