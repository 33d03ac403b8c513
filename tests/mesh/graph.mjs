// Sends traffic through the bookshop that monitoring.py runs, and checks the UI's graph in a browser.
import assert from 'node:assert/strict';
import { createRequire } from 'node:module';
import { setTimeout as sleep } from 'node:timers/promises';

const { agent, gateway, browser: executablePath, modules, picture } = JSON.parse(process.argv[2]);
const require = createRequire(`${modules}/`);
const SECONDS = picture ? 20 : 8;

const browser = await require('puppeteer-core').launch({ executablePath, args: ['--disable-gpu', ...(process.getuid() === 0 ? ['--no-sandbox'] : [])] });
const page = await browser.newPage();
await page.setViewport({ width: 1300, height: 800, deviceScaleFactor: picture ? 1.5 : 1 });
const errors = [];
page.on('pageerror', (error) => errors.push(String(error)));
page.on('console', (message) => message.type() === 'error' && !/Failed to load resource/.test(message.text()) && errors.push(message.text()));

async function put(path, body) {
  const answer = await fetch(`http://127.0.0.1:${agent}/v1/${path}`, { method: 'PUT', body: JSON.stringify(body) });
  assert.equal(answer.status, 200, await answer.text());
}
const entry = (Kind, Name, fields) => put('config', { Kind, Name, ...fields });
const route = (name, Destination) => entry('service-router', name, { Routes: [{ Destination }] });
const open = (path) => page.goto(`http://127.0.0.1:${agent}/ui/${path}`, { waitUntil: 'domcontentloaded' });

/** Reads the graph from its geometry: an edge is named after the boxes and versions that its two ends touch. */
const look = () => page.evaluate(() => {
  const rect = (element) => element.getBoundingClientRect();
  const boxes = [...document.querySelectorAll('.node')];
  const touched = (path, length) => {
    const at = path.getPointAtLength(length);
    const frame = rect(path.ownerSVGElement);
    const scale = frame.width / path.ownerSVGElement.width.baseVal.value;
    const [x, y] = [frame.left + at.x * scale, frame.top + at.y * scale];
    const near = (element) => [rect(element).left, rect(element).right].some((side) => Math.abs(side - x) < 2) && y > rect(element).top && y < rect(element).bottom;
    const box = boxes.find(near);
    return [box?.querySelector('a').textContent ?? 'nothing', [...(box?.querySelectorAll('.version') ?? [])].find(near)?.dataset.version].filter(Boolean).join(' ');
  };
  const edges = [...document.querySelectorAll('.graph .edge')].map((edge) => {
    const [line, arrow] = edge.querySelectorAll('path');
    const text = [...edge.querySelectorAll('text')].map((label) => label.textContent).join(' | ');
    const number = (pattern) => Number(text.match(pattern)?.[1] ?? 0);
    return [`${touched(line, 0)} > ${touched(arrow, 0)}`, { classes: [...edge.classList], text, rate: number(/([\d.]+)\/s/), errors: number(/([\d.]+) % errors/), ms: number(/(\d+) ms/) || number(/([\d.]+) s/) * 1000 }];
  });
  const marks = boxes.map((box) => [box.querySelector('a').textContent, [...box.querySelectorAll('.icon')].map((icon) => icon.getAttribute('aria-label')).join(' | ')]);
  const overlap = boxes.map(rect).some((a, i, all) => all.slice(0, i).some((b) => a.left < b.right && b.left < a.right && a.top < b.bottom && b.top < a.bottom));
  return { edges: Object.fromEntries(edges), marks: Object.fromEntries(marks), overlap, text: document.querySelector('main')?.innerText.slice(0, 6000) };
});

/** Waits until the assertions about the graph hold. */
async function shows(check) {
  for (const end = Date.now() + 60_000; ; await sleep(250)) {
    const seen = await look();
    try {
      return check(seen);
    } catch (error) {
      if (Date.now() > end) assert.fail(`${error.stack}\n${JSON.stringify(seen)}\n${errors}`);
    }
  }
}
const hasEdges = (edges, ...names) => assert.deepEqual(Object.keys(edges).sort(), names.sort());
const near = (value, expected) => assert.ok(value > 0 && Math.abs(value - expected) <= expected * 0.3, `${value} is not near ${expected}`);
const SHOP = ['gateway > frontpage', 'frontpage > details', 'frontpage > reviews v1'];
const SPLIT = [...SHOP, 'frontpage > reviews v2', 'frontpage > reviews v3'];

await route('ratings', { Fault: { Delay: { Fixed: '120ms' }, Abort: { Status: 503, Percent: picture ? 5 : 50 } } });

if (!picture) {
  // Without traffic, the graph is drawn from config entries alone.
  await open(`dc1/mesh?window=${SECONDS}s`);
  await shows(({ edges, marks }) => {
    hasEdges(edges, ...SPLIT, 'reviews > ratings');
    assert.equal(edges['frontpage > reviews v2'].text, '30 % split');
    assert.deepEqual(marks, {
      gateway: '', frontpage: 'strict mTLS', details: 'strict mTLS',
      reviews: 'traffic split: 20 % to v3; 30 % to v2; 50 % to v1 | strict mTLS',
      ratings: 'fault injection: 100 % delayed by 0.12 s, 50 % aborted with 503 | strict mTLS',
    });
  });
}

const completed = [];
let running = true;
const clients = Array.from({ length: picture ? 8 : 3 }, async () => {
  for (; running; await sleep(100)) {
    await (await fetch(`http://127.0.0.1:${gateway}/`)).text();
    completed.push(Date.now());
  }
});
const sent = () => completed.filter((time) => time > Date.now() - SECONDS * 1000).length / SECONDS;

if (picture) {
  // Wait until the traffic fills the metrics window.
  await sleep((SECONDS + 5) * 1000);
  await open(`dc1/mesh?window=${SECONDS}s`);
}
await shows(({ edges }) => hasEdges(edges, ...SPLIT, 'reviews v2 > ratings', 'reviews v3 > ratings'));

if (picture) {
  const height = await page.$eval('.legend', (legend) => Math.ceil(legend.getBoundingClientRect().bottom) + 8);
  await page.screenshot({ path: picture, clip: { x: 0, y: 0, width: 1300, height } });
} else {
  // A short metrics window is noisy, so wait for each value separately.
  await shows(({ edges }) => near(edges['gateway > frontpage'].rate, sent()));
  await shows(({ edges }) => near(['v1', 'v2', 'v3'].reduce((sum, v) => sum + edges[`frontpage > reviews ${v}`].rate, 0), edges['frontpage > details'].rate));
  await shows(({ edges }) => near(edges['reviews v2 > ratings'].rate, edges['frontpage > reviews v2'].rate));
  await shows(({ edges }) => near(edges['reviews v2 > ratings'].errors, 50));
  await shows(({ edges: { 'reviews v2 > ratings': faulty, 'frontpage > details': healthy } }) => {
    assert.ok(faulty.ms >= 120 && faulty.classes.includes('critical'));
    assert.ok(healthy.ms > 0 && healthy.errors === 0 && healthy.classes.includes('passing'));
  });

  await page.evaluate(require('axe-core').source);
  for (const value of ['dark', 'light']) {
    await page.emulateMediaFeatures([{ name: 'prefers-color-scheme', value }, { name: 'prefers-reduced-motion', value: 'reduce' }]);
    const { violations } = await page.evaluate(() => globalThis.axe.run('main', { runOnly: ['wcag2a', 'wcag2aa'] }));
    assert.deepEqual(violations.map((v) => `${value}: ${v.id}: ${v.nodes[0].html}`), []);
  }

  // Keyboard focus survives a redraw. Edges to versions without traffic disappear.
  await page.focus('.graph');
  for (const key of ['Tab', 'Tab']) await page.keyboard.press(key);
  await entry('service-splitter', 'reviews', { Splits: [{ Weight: 100, ServiceSubset: 'v1' }] });
  await route('details', { Fault: { Abort: { Status: 500 }, At: 'callee' } });
  await shows(({ edges, text }) => {
    hasEdges(edges, ...SHOP);
    assert.equal(edges['frontpage > details'].errors, 100);
    assert.match(text, /1 idle edge hidden/);
  });
  assert.match(await page.evaluate(() => document.activeElement.href), /\/services\/frontpage$/);

  await route('reviews', { Mirrors: [{ Service: 'reviews', ServiceSubset: 'v3' }] });
  await put('connect/intentions/exact?source=reviews&destination=ratings', { Action: 'deny' });
  await entry('mesh', undefined, { AllowEnablingPermissiveMutualTLS: true });
  await entry('service-defaults', 'details', { Protocol: 'http', MutualTLSMode: 'permissive' });
  await shows(({ edges, marks, text }) => {
    assert.match(text, /denied\s+ratings\s[^/]*\/s · [\d.]+ % errors \(403/);
    assert.match(edges['frontpage > reviews v3'].text, /\/s.*100 % mirrored/);
    assert.match(edges['reviews v3 > ratings'].text, /denied/);
    assert.equal(marks.reviews, 'mirror: 100 % mirrored to v3 | strict mTLS');
    assert.match(marks.details, /permissive mTLS/);
  });

  // Another namespace shows none of this traffic. It has 300 services with cycles, more than the graph draws.
  await put('namespace', { Name: 'large' });
  const proxies = Array.from({ length: 300 }, (_, i) => {
    const Upstreams = [2 * i + 1, 2 * i + 2, ...(i % 5 ? [] : [i >> 2])].filter((n) => n < 300).map((n, port) => ({ DestinationName: `s${n}`, LocalBindPort: port + 2 }));
    const Service = { Kind: 'connect-proxy', ID: `s${i}-proxy`, Service: `s${i}-proxy`, Namespace: 'large', Port: 1, Proxy: { DestinationServiceName: `s${i}`, Upstreams } };
    return { Service: { Verb: 'set', Node: 'elsewhere', Service } };
  });
  await put('catalog/register', { Node: 'elsewhere', Address: '127.0.0.1' });
  for (let at = 0; at < proxies.length; at += 100) await put('txn', proxies.slice(at, at + 100));
  await open('~large/dc1/mesh');
  await shows(({ edges, marks, overlap, text }) => {
    assert.match(text, /\d+ edges cut off.*Prometheus reports no traffic/);
    assert.equal(Object.keys(marks).length, 60);
    assert.ok(!overlap && edges['s0 > s0'] && Object.keys(edges).every((name) => /^s\d+ > s\d+$/.test(name)));
  });
  await page.select('select[name=service]', 's160');
  await shows(({ edges }) => assert.ok(edges['s79 > s160'] && edges['s160 > s40']));
}

running = false;
await Promise.all(clients);
await browser.close();
assert.deepEqual(errors, []);
