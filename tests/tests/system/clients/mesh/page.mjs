// Drives the web UI step by step as a user would, and takes a screenshot of each step.
import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import { createInterface } from 'node:readline';
import puppeteer from 'puppeteer-core';
import { callers } from './page/callers.mjs';
import { editing } from './page/editing.mjs';
import { editor } from './page/editor.mjs';
import { entries } from './page/entries.mjs';
import { outages } from './page/outages.mjs';
import { peers } from './page/peers.mjs';

const { BROWSER, PICTURES, OPEN, CLOSED, ROOT, CALL, STORE } = process.env;
const TIMEOUT = 1000 * Number(process.env.PRAETOR_TEST_TIMEOUT ?? 120);
const axe = await readFile(new URL('node_modules/axe-core/axe.min.js', import.meta.url), 'utf8');
const answers = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
const wish = async (what) => (console.log(what), answers.next());

const browser = await puppeteer.launch({ executablePath: BROWSER, args: ['--disable-gpu', ...(process.getuid?.() === 0 ? ['--no-sandbox'] : [])] });
const page = await browser.newPage();
page.setDefaultTimeout(TIMEOUT);
await page.setViewport({ width: 1280, height: 800 });
const faults = [];
page.on('pageerror', (error) => faults.push(String(error)));
page.on('console', (message) => message.type() === 'error' && !/Failed to load resource/.test(message.text()) && faults.push(message.text()));
// Accept the browser's prompt about unsaved input. Any other dialog means that an injected script ran.
page.on('dialog', (dialog) => (dialog.type() === 'beforeunload' ? dialog.accept() : (faults.push(`a script ran: ${dialog.message()}`), dialog.dismiss())));

const goto = (path, base = OPEN) => page.goto(new URL(`ui/dc1/${path}`, base), { waitUntil: 'domcontentloaded' });
const text = () => page.$eval('body', (body) => body.innerText);
/** Waits for a text, or fails with the actual content. */
async function sees(wanted) {
  const fits = (pattern, flags) => new RegExp(pattern, flags).test(document.body?.innerText ?? '');
  const pattern = wanted instanceof RegExp ? wanted : new RegExp(wanted.replace(/[.*+?^${}()|[\]\\]/g, '\\$&'));
  await page.waitForFunction(fits, {}, pattern.source, pattern.flags).catch(async () => assert.fail(`waited for ${pattern}, there is:\n${await text()}`));
}
const click = (selector) => page.locator(selector).click();
const button = (name) => click(`::-p-aria([name="${name}"][role="button"])`);
async function picture(name) {
  await page.screenshot({ path: `${PICTURES}/${name}.png` });
}
async function accessible(name) {
  if (!(await page.evaluate(() => 'axe' in window))) await page.evaluate(axe);
  const { violations } = await page.evaluate(() => axe.run(document, { runOnly: ['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa', 'best-practice'] }));
  assert.deepEqual(violations.map((v) => `${name}: ${v.id}: ${v.nodes.map((n) => n.html).slice(0, 3).join(' ')}`), []);
}
/** Checks the page in dark mode on a narrow screen, then in light mode on a wide one. @param {string} name */
async function everyLook(name) {
  for (const [value, width] of [['dark', 390], ['light', 1280]]) {
    await page.emulateMediaFeatures([{ name: 'prefers-color-scheme', value }, { name: 'prefers-reduced-motion', value: 'reduce' }]);
    await page.setViewport({ width, height: 800 });
    await picture(`${name}-${value}`);
    await accessible(`${name}, ${value}`);
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${name} is wider than ${width} pixels`);
  }
}
/** Replaces the text of the editor by pasting. @param {string} text */
async function write(text) {
  const content = await page.waitForSelector('main:not([inert]) .code >>> .cm-content');
  await content.focus();
  await page.keyboard.down('Control');
  await page.keyboard.press('a');
  await page.keyboard.up('Control');
  await content.evaluate((target, text) => {
    const clipboardData = new DataTransfer();
    clipboardData.setData('text/plain', text);
    target.dispatchEvent(new ClipboardEvent('paste', { clipboardData }));
  }, text);
}
const put = async (path, body, base = OPEN, token = '') => {
  const answer = await fetch(new URL(`v1/${path}`, base), { method: 'PUT', headers: { 'X-Consul-Token': token }, body: typeof body === 'string' ? body : JSON.stringify(body) });
  assert.equal(answer.status, 200, `${path}: ${await answer.clone().text()}`);
  return answer;
};
const reached = () => fetch(CALL).then(() => true, () => false);
async function until(what, holds) {
  const end = Date.now() + TIMEOUT;
  while (!(await holds())) {
    assert.ok(Date.now() < end, what);
    await new Promise((done) => setTimeout(done, 50));
  }
}

// User-supplied text must be escaped everywhere.
const evil = '<img src=x onerror=alert(1)>';
await put('agent/service/register', { Name: evil, ID: evil, Tags: [evil], Meta: { note: evil }, Check: { Name: evil, TTL: '1h', Status: 'critical', Notes: evil } });
const neighbour = (name, port, upstreams) => put('agent/service/register', { Name: name, Connect: { SidecarService: {
  Port: port, Checks: [{ Name: 'none', TTL: '1h', Status: 'passing' }],
  Proxy: { Upstreams: upstreams.map((called, i) => ({ DestinationName: called, LocalBindPort: port + 1 + i })) } } } });
await neighbour('shop', 1100, ['web', 'orders']);
await neighbour('orders', 1200, ['db', 'payments']);
await neighbour('payments', 1300, []);
await put('kv/app/config/log', 'level = "info"');
await put('kv/app/%3Cimg%20src%3Dx%20onerror%3Dalert(1)%3E', evil);

for (const [name, path, wanted] of [
  ['overview', 'overview', 'Healthy; failure tolerance: 0'], ['services', 'services', evil], ['service', `services/${encodeURIComponent(evil)}`, 'on one at'], ['instances', 'services/web/instances', '127.0.0.1'],
  ['intentions-of-a-service', 'services/db/intentions', 'Precedence'], ['routing', 'services/db/routing', 'No splitter configured'], ['proxies', 'services/web/proxies', 'db at 127.0.0.1'], ['tags', `services/${encodeURIComponent(evil)}/tags`, evil],
  ['mesh', 'mesh', '5 connections'], ['nodes', 'nodes', /\b1 node\b/], ['node', 'nodes/one', 'serfHealth'], ['keys', 'kv/app/', evil], ['key', 'kv/app/config/log/edit', 'Save'], ['new-key', 'kv/create', 'End the name with /'],
  ['intentions', 'intentions', 'Deny by default'], ['intention', 'intentions/create', 'Source'], ['access', 'acls', 'ACLs are disabled'], ['datacenters', 'datacenters', 'local, primary'], ['namespaces', 'namespaces', 'default'], ['partitions', 'partitions', 'default'], ['events', 'events', 'No recent events'],
]) {
  await goto(path);
  await sees(wanted);
  await picture(name);
  await accessible(name);
}

await goto('overview');
await sees(/critical\s+(now|\d+ (second|minute|hour)s? ago)/);

// Deny everything, find the blocked call in the service's topology, allow it, and check that it passes.
await goto('intentions');
await button('Deny by default');
await page.locator('dialog .danger').click();
await sees('* → *');
await until('nothing passes', async () => !(await reached()));
await goto('services/web');
await sees('denied');
await picture('denied');
await page.locator('[aria-label^="web to db"]').click();
await sees('Allow this connection?');
await page.locator('dialog .danger').click();
await sees(/→ allowed/);
await until('the call passes', reached);
await picture('allowed');
await accessible('allowed');

await page.screenshot({ path: `${PICTURES}/topology.png`, clip: { x: 0, y: 0, width: 1280, height: 275 } });

// The topology shows metrics for each call, or the reason why they are unavailable.
await sees('Metrics unavailable: GET /v1/internal/ui/metrics-proxy');
const asked = [];
/** The mock returns the value of the first of these keys that the query contains. */
let measured = { '%22403%22': 0, class: 0.05, quantile: 12, '': 2.5 };
const store = createServer((request, answer) => {
  asked.push(request.url, request.headers['x-from']);
  if (request.url.includes('query_range')) {
    const values = (n) => [[100, '0'], [115, String(n)]];
    return answer.end(JSON.stringify({ status: 'success', data: { result: [['200', 1], ['503', 2], ['403', 1]].map(([code, n]) => ({ metric: { envoy_response_code: code }, values: values(n) })) } }));
  }
  const value = String(Object.entries(measured).find(([word]) => request.url.includes(word))[1]);
  const metric = { consul_source_service: 'web', consul_destination_service: 'db', consul_destination_full_target: 'db.default.dc1.internal.domain' };
  answer.end(JSON.stringify({ status: 'success', data: { result: [{ metric, value: [0, value] }] } }));
});
await new Promise((done) => store.listen(Number(STORE), '127.0.0.1', done));
await page.reload();
await sees('2.5/s · 5.0 % errors · p99 12 ms');
await sees('Successes 1.0/s, Errors 3.0/s');
await picture('curves');
await accessible('curves');
await goto('mesh');
await sees(/intention web → db\s+2.5\/s · 5.0 % errors · p99 12 ms/);
await page.locator('svg .rate').wait();
await picture('mesh-traffic');
await accessible('mesh-traffic');
// Denied requests are shown as failures, and TCP services show bytes instead of requests.
for (const [values, wanted] of [[{ '%22403%22': 1, class: 0, '': 2.5 }, '100.0 % errors (403)'], [{ bytes: 512, '': 0 }, '0.5 KB/s']]) {
  measured = values;
  for (const [path, place] of [['mesh', '.rows td'], ['services/web', '[data-traffic]']]) {
    await goto(path);
    await page.waitForSelector(`${place}::-p-text("${wanted}")`);
  }
}
assert.ok(asked.every((one) => one === 'praetor' || one.startsWith('/prometheus/api/v1/query')), asked.join());
store.close();

// A concurrent change of the key is not lost.
await goto('kv/app/config/log/edit');
await write('level = "mine"');
await put('kv/app/config/log', 'level = "theirs"');
await button('Save');
await sees('Conflict: this key was modified after you opened it');
await sees('level = "theirs"');
await picture('conflict');
assert.equal(await (await fetch(new URL('v1/kv/app/config/log?raw', OPEN))).text(), 'level = "theirs"');
await button('Overwrite');
await sees('Saved');
assert.equal(await (await fetch(new URL('v1/kv/app/config/log?raw', OPEN))).text(), 'level = "mine"');

// A deleted key can be restored from its history.
await put('kv-history/prefix/app/', '');
await fetch(new URL('v1/kv/app/config/log', OPEN), { method: 'DELETE' });
await goto('kv/app/config/log/edit');
await button('History');
await button('Compare');
await sees('+level = "mine"');
await picture('history');
await button('Revert to this version');
await sees('Move or copy');
assert.equal(await (await fetch(new URL('v1/kv/app/config/log?raw', OPEN))).text(), 'level = "mine"');

// So can a deleted folder.
const beforeDeletion = (await fetch(new URL('v1/kv/app/config/log', OPEN))).headers.get('X-Consul-Index');
await fetch(new URL('v1/kv/app/config/?recurse', OPEN), { method: 'DELETE' });
await goto('kv/app/config/');
await button('Undo changes');
await page.$eval('dialog input[name=at]', (box, index) => void (box.value = index), beforeDeletion);
await button('Preview');
await sees(`Returning to index ${beforeDeletion}`);
await picture('undo');
await page.click('dialog button.danger');
await sees('and deleted 0 keys.');
await button('Close');
assert.equal(await (await fetch(new URL('v1/kv/app/config/log?raw', OPEN))).text(), 'level = "mine"');

// Keyboard-only navigation.
await goto('services');
await sees('7 services');
await page.keyboard.press('/');
await page.keyboard.type('one');
await page.keyboard.press('Enter');
await sees('serfHealth');

// Legacy links work, and so does the UI behind a proxy that adds a path prefix.
await page.goto(new URL('ui/#/dc1/nodes/one', OPEN));
await sees('serfHealth');
const below = await fetch(new URL('ui/v1/catalog/datacenters', OPEN));
assert.deepEqual(await below.json(), ['dc1']);
// Cross-origin writes are rejected.
const foreign = await fetch(new URL('v1/kv/x', OPEN), { method: 'PUT', headers: { Origin: 'http://evil.example' }, body: 'x' });
assert.equal(foreign.status, 403);

// The page updates live, reports an unreachable agent, and resumes when the agent is back.
await goto('services');
await sees('7 services');
await put('agent/service/register', { Name: 'newcomer' });
await sees('newcomer');
await wish('stop');
await sees('Agent unreachable');
await picture('gone');
await wish('start');
await sees(/\blive\b/);
await put('agent/service/register', { Name: 'after-the-start' });
await sees('after-the-start');

// Register ten thousand services on an external node. On a node with an agent, anti-entropy would remove them.
await put('catalog/register', { Node: 'external', Address: '192.0.2.1' });
for (let from = 0; from < 10_000; from += 1000) {
  const batch = Array.from({ length: 1000 }, (_, i) => ({ Service: { Verb: 'set', Node: 'external', Service: { ID: `many-${from + i}`, Service: `many-${from + i}` } } }));
  for (let at = 0; at < batch.length; at += 100) await put('txn', batch.slice(at, at + 100));
}
await goto('services');
await sees(/10\d\d\d services/);
const listed = Math.round(await page.evaluate(() => performance.now()));
const figures = await page.evaluate(() => {
  const sent = performance.getEntriesByType('resource').filter((r) => !r.name.includes('/v1/'));
  const paint = performance.getEntriesByName('first-contentful-paint')[0];
  return { requests: sent.length + 1, bytes: sent.reduce((sum, r) => sum + r.encodedBodySize, 0), paint: Math.round(paint?.startTime ?? 0), rows: document.querySelectorAll('.rows tr').length };
});
console.log(`the page: ${figures.requests} files, ${Math.round(figures.bytes / 1024)} KB compressed, first content after ${figures.paint} ms, 10,000 services after ${listed} ms`);
assert.ok(figures.bytes < 150 * 1024 && figures.rows < 100, JSON.stringify(figures));
// Scrolling reaches the end of the virtualized list, even at a width where rows are taller than estimated.
for (const width of [390, 1280]) {
  await page.setViewport({ width, height: 800 });
  await page.$eval('.view', (view) => (view.scrollTop = view.scrollHeight));
  await page.waitForFunction(() => {
    const last = document.querySelector(`[aria-rowindex="${document.querySelector('.rows').ariaRowCount}"]`);
    return Math.abs(last?.getBoundingClientRect().bottom - document.querySelector('.view').getBoundingClientRect().bottom) < 4;
  });
}
await page.locator('.list input[type=search]').fill('many-9999');
await sees(/1 of 10\d\d\d services/);
await picture('many');

// Dark mode.
await page.emulateMediaFeatures([{ name: 'prefers-color-scheme', value: 'dark' }]);
for (const [path, wanted] of [['overview', /\d+ unhealthy/], ['services/web', 'web'], ['intentions', 'web']]) {
  await goto(path);
  await sees(wanted);
  await accessible(`${path} in the dark`);
}
await picture('dark');
await page.emulateMediaFeatures([]);

// Check the pages at the width of a phone screen.
await page.setViewport({ width: 390, height: 800 });
for (const [name, path, wanted] of [['narrow-services', 'services', 'services'], ['narrow-service', 'services/web', 'Upstreams'], ['narrow-key', 'kv/app/config/log/edit', 'Save']]) {
  await goto(path);
  await sees(wanted);
  await picture(name);
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth + 1), `${name} is wider than the screen`);
}
await page.setViewport({ width: 1280, height: 800 });

// ACLs: no data without a token, and a read-only token sees data but no button that would fail.
await put('kv/app/secret', 'hidden', CLOSED, ROOT);
await put('acl/policy', { Name: 'reader', Rules: 'key_prefix "app/" { policy = "list" } service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }' }, CLOSED, ROOT);
const reader = await (await put('acl/token', { Description: 'reader', Policies: [{ Name: 'reader' }] }, CLOSED, ROOT)).json();
await goto('kv/app/secret/edit', CLOSED);
await sees('403');
await accessible('refused');
async function login(secret) {
  await page.locator('.user button').click();
  await page.locator('dialog input[name=secret]').fill(secret);
  await page.locator('dialog button.main').click();
}
await login('wrong');
await sees('Invalid token');
await accessible('login');
await page.locator('dialog input[name=secret]').fill(reader.SecretID);
await page.locator('dialog button.main').click();
await sees('Editing requires key "app/secret" = "write"');
assert.equal(await page.$eval('textarea', (area) => [area.value, area.readOnly].join()), 'hidden,true');
assert.equal(await page.$('button.main'), null);
await picture('reader');
await click('.user button');
await login(ROOT);
await sees('Log out');
await goto('acls/tokens', CLOSED);
await sees('reader');
await picture('tokens');
await accessible('tokens');
await goto(`acls/tokens/${reader.AccessorID}`, CLOSED);
await sees('Check permissions');
await page.locator('input[name=segment]').fill('app/x');
await page.locator('section button[type=submit]').click();
await sees(/allowed\s+Matched rule/);
await accessible('token');
await goto('acls/policies/create', CLOSED);
await sees('Rules');
await page.locator('input[name=name]').fill('made-here');
await page.locator('main button.main').click();
await sees('made-here');
assert.ok(!page.url().includes(ROOT));

// Metrics from an operator's custom provider script, which queries through the agent.
await put('agent/service/register', { Name: 'till', Connect: { SidecarService: { Port: 1500, Proxy: { Upstreams: [{ DestinationName: 'bank', LocalBindPort: 1501 }] } } } }, CLOSED, ROOT);
await goto('services/till', CLOSED);
await sees('MONEY 3 coins of till in dc1');
await sees('OUT 7 default');
await sees('Coins 5.0 a day');
await picture('provider');
await accessible('provider');

// The allow/deny button in the topology changes only the intention's action, even for a legacy intention.
const legacy = { SourceName: 'orders', DestinationName: 'payments', Action: 'allow', Description: 'reviewed', Meta: { team: 'billing' } };
const { ID } = await (await fetch(new URL('v1/connect/intentions', OPEN), { method: 'POST', body: JSON.stringify(legacy) })).json();
await put('connect/intentions/exact?source=shop&destination=orders', { Action: 'allow', Description: 'reviewed' });
for (const [source, destination, id, meta] of [['orders', 'payments', ID, legacy.Meta], ['shop', 'orders']]) {
  const url = new URL(`v1/connect/intentions/exact?source=${source}&destination=${destination}`, OPEN);
  await goto('services/orders');
  await click(`[aria-label^="${source} to ${destination}: allowed"]`);
  await click('dialog .danger');
  await page.waitForSelector(`[aria-label^="${source} to ${destination}: denied"]`);
  const now = await (await fetch(url)).json();
  assert.deepEqual([now.Action, now.Description, now.ID, now.Meta], ['deny', 'reviewed', id, meta]);
  await fetch(url, { method: 'DELETE' });
}

// A deleted token is reported both on page load and on a page with unsaved input. That input survives the next login.
for (const unsaved of [false, true]) {
  const token = await (await put('acl/token', { Description: 'short-lived', Policies: [{ Name: 'global-management' }] }, CLOSED, ROOT)).json();
  await goto('nodes', CLOSED);
  await button('Log out');
  await login(token.SecretID);
  await sees('short-lived');
  await goto('acls/policies/create', CLOSED);
  if (unsaved) await page.locator('input[name=name]').fill('typed-before');
  await fetch(new URL(`v1/acl/token/${token.AccessorID}`, CLOSED), { method: 'DELETE', headers: { 'X-Consul-Token': ROOT } });
  await (unsaved ? click('main button.main') : goto('kv', CLOSED));
  await sees('Your token has expired or was deleted');
  assert.doesNotMatch(await text(), /\brequires\b/);
  await accessible('expired');
  await login(ROOT);
  await page.waitForSelector('.user span');
}
await click('main button.main');
await sees('typed-before');

const people = { page, goto, sees, click, button, put, text, picture, accessible, everyLook, write, until, OPEN, CLOSED, ROOT };
await outages(people);
await editing(people);
await peers(people);
await editor(people);
await entries(people);
await callers(people);

assert.deepEqual(faults, []);
await browser.close();
process.exit(0);
