// The UI's behavior when the agent or cluster fails or responses are slow or partial, and how it preserves the user's work.
import assert from 'node:assert/strict';

export const json = (body, status = 200, headers = {}) => ({ status, headers, contentType: 'application/json', body: JSON.stringify(body) });

/**
 * Simulates a failing agent. `answer` gets each request's path (relative to `/v1/` for the API) and query.
 * It returns a response, `'never'`, `'gone'`, or nothing to use the real agent's response.
 */
export async function played({ page }, answer, work) {
  const each = (request) => {
    const { pathname, searchParams } = new URL(request.url());
    const at = pathname.indexOf('/v1/');
    const given = answer(at < 0 ? pathname : pathname.slice(at + 4), searchParams);
    if (given === 'never') return;
    (given === 'gone' ? request.abort() : given ? request.respond(given) : request.continue()).catch(() => {});
  };
  await page.setRequestInterception(true);
  page.on('request', each);
  try {
    await work();
  } finally {
    page.off('request', each);
    await page.setRequestInterception(false);
  }
}

const remove = (t, path, base = t.OPEN, token = '') => fetch(new URL(`v1/${path}`, base), { method: 'DELETE', headers: { 'X-Consul-Token': token } });

/** Without a leader, the page reports it, keeps the earlier data marked as stale, and recovers automatically. */
async function noLeader(t) {
  const leaderless = { status: 500, body: 'No cluster leader' };
  await t.goto('services');
  await t.sees('0-steady');
  await t.sees('live');
  let lost = true;
  await played(t, (path) => lost && path.startsWith('internal/ui/') && leaderless, async () => {
    await t.put('agent/service/register', { Name: '0-steady', Tags: ['changed'] });
    await t.sees(/retrying\s+GET \/v1\/internal\/ui\/mesh: 500 No cluster leader\s+Last updated at/);
    await t.sees('0-steady');
    await t.picture('no-leader');
    await t.accessible('no leader');
    lost = false;
    await t.sees('live');
    await t.sees('changed');
  });
  // A page whose initial load fails also recovers automatically.
  lost = true;
  await played(t, (path) => lost && path.startsWith('catalog/connect/') && leaderless, async () => {
    await t.goto('services/0-steady');
    await t.sees('GET /v1/catalog/connect/0-steady: 500 No cluster leader');
    lost = false;
    await t.sees('Instances');
  });
  await t.page.goto(new URL('ui/dc9/services', t.OPEN));
  await t.sees('500 No path to datacenter');
}

/** A hung or unreachable agent and a missing leader are reported, even on pages without a blocking query. */
async function silence(t) {
  let fails = true;
  await t.goto('services');
  await t.sees('0-steady');
  const top = () => t.page.$eval('main', (main) => main.offsetTop);
  const before = await top();
  await played(t, () => fails && 'never', async () => {
    await t.sees(/Agent unreachable for \d+ s; retrying\s+Last updated at/);
    assert.equal(await top(), before, 'the banner moved the page');
    fails = false;
    await t.sees('live');
  });
  await t.goto('kv/create');
  await t.sees('Create key');
  for (const [answer, wanted] of [['gone', 'Agent unreachable for'], [{ status: 500, body: 'No cluster leader' }, '500 No cluster leader']]) {
    fails = true;
    await played(t, (path) => fails && (answer === 'gone' || !path.startsWith('status/')) && answer, async () => {
      await t.sees(wanted);
      fails = false;
      await t.sees('connected');
    });
  }
  // A page that was opened during the outage loads once the agent is back.
  fails = true;
  await played(t, () => fails && 'gone', async () => {
    await t.click('nav a[href$="/events"]');
    // The page's own error is optional, because the browser may already have loaded that page's JavaScript module.
    await t.sees(/Agent unreachable[\s\S]*Events\s*(GET \/v1\/status\/leader: agent unreachable\s+Retrying|$)/);
    fails = false;
    await t.sees('No recent events');
  });
}

/** A failed server appears in the server table, although the health report comes with an error status. */
async function failedServer(t) {
  const server = (name, more) => ({ Name: name, Address: `${name}.example:8300`, Healthy: true, SerfStatus: 'alive', Voter: true, Leader: false, ...more });
  const report = { Healthy: false, FailureTolerance: 0, Servers: [server('first', { Leader: true }), server('second', { Healthy: false, SerfStatus: 'failed' })] };
  await played(t, (path) => path === 'operator/autopilot/health' && json(report, 429), async () => {
    await t.goto('overview');
    await t.sees('Unhealthy; failure tolerance: 0');
    await t.sees(/second\s+✕\s+failed\s+voter/);
  });
}

/** The findings do not wait for the rest of the overview, and what was not examined is not called healthy. */
async function findings(t) {
  const Occurrences = [{ Node: 'far', Partition: 'default', Evidence: '<b>98 % used</b>', Seconds: 300 }];
  const finding = { Kind: 'disk', Severity: 'critical', Datacenter: 'dc2', Summary: 'A disk is full', Count: 3, Occurrences, Affects: 'Writes', NextStep: 'Free `data_dir`' };
  const Unknown = [{ Datacenter: 'dc1', Subject: 'peers', Reason: 'no permission' }];
  const report = (Status, more) => json({ Status, Findings: [], Unknown: [], Datacenters: [{ Name: 'dc1' }], ...more });
  let answer = report('critical', { Findings: [finding], Unknown });
  const leaderless = { status: 500, body: 'No cluster leader' };
  await played(t, (path) => (path === 'operator/doctor' ? answer : path.startsWith('internal/') && leaderless), async () => {
    await t.goto('overview', t.CLOSED);
    await t.sees(/critical\s*A disk is full dc2\s+far: <b>98 % used<\/b> \(for 5 min\)\s+and 2 more\s+Affects\s+Writes\s+Next step\s+Free data_dir[^]*1 thing could not/);
    await t.page.waitForSelector('.doctor a[href$="/dc2/nodes/far"]');
    await t.everyLook('findings');
    for (const [next, wanted] of [[report('unknown', { Unknown }), 'peers (dc1): no permission'], [leaderless, 'Faults are unknown'], [report('passing'), 'No faults found in dc1']]) {
      answer = next;
      await t.click('nav a[href$="/overview"]');
      await t.sees(wanted);
      assert.equal(Boolean(await t.page.$('.doctor .passing')), wanted.startsWith('No faults'));
    }
  });
}

/** A lost datacenter and a failing gateway are not green, and neither is what the token cannot see. */
async function lostDatacenter(t) {
  const gateway = (Address, Status) => ({ Node: { Address }, Service: { Port: 8443 }, Checks: [{ Status }] });
  const lost = { Name: 'dc2', Servers: 1, Alive: 0, Reachable: false, RoundTripMs: null, AnsweredMsAgo: null, LastError: 'connection refused', Gateways: [] };
  const answers = {
    'catalog/datacenters': json(['dc1', 'dc2']),
    'operator/federation': json({ Datacenter: 'dc1', Datacenters: [lost] }),
    'internal/federation-states/mesh-gateways': json({ dc1: [gateway('192.0.2.1', 'critical')], dc2: [gateway('192.0.2.2', 'passing')] }),
  };
  await played(t, (path) => answers[path], async () => {
    await t.goto('datacenters');
    await t.sees(/critical\s+192.0.2.1:8443\s+dc2\s+✕\s+unreachable\s+0 of 1 server alive in gossip\s+connection refused\s+–\s+unknown\s+192.0.2.2/);
    answers['operator/federation'] = { status: 403, body: 'Permission denied' };
    await t.click('nav a[href$="/datacenters"]');
    await t.sees(/192.0.2.2[^]*requires operator = "read"/);
    assert.equal(await t.page.$('main .passing'), null);
  });
}

/** The overview names a service that is below its minimum, and says when it cannot find out. */
async function belowMinimum(t) {
  await t.put('agent/service/register', { Name: '0-scarce', MinHealthPercent: 50, Check: { Name: 'down', TTL: '1h', Status: 'critical' } });
  await played(t, (path) => path === 'internal/ui/below-minimum' && { status: 500, body: 'out of order' }, async () => {
    await t.goto('overview');
    await t.sees('below-minimum: 500 out of order');
  });
  await t.goto('services');
  await t.goto('overview');
  await t.sees(/0-scarce\s+✕\s+is below its minimum with 0 of 1 instances healthy/);
  await t.put('agent/service/deregister/0-scarce', {});
}

/** The selectors in the header always match the current location. */
async function whereOneIs(t) {
  await t.put('namespace', { Name: 'team' });
  const chosen = (wanted) => t.page.waitForFunction((name) => document.querySelector('select[name=Namespace]')?.value === name, {}, wanted);
  await t.goto('services');
  await chosen('default');
  await t.page.select('select[name=Namespace]', 'team');
  await t.sees('No services found');
  await t.page.goBack();
  await t.sees('0-steady');
  await chosen('default');
  await t.page.goForward();
  await chosen('team');
  await t.click('.logo');
  await chosen('team');
  await remove(t, 'namespace/team');
  // The selectors are available immediately after login.
  await t.put('namespace', { Name: 'team' }, t.CLOSED, t.ROOT);
  await as(t, '', 'services');
  await t.click('.user button');
  await t.page.locator('dialog input[name=secret]').fill(t.ROOT);
  await t.click('dialog button.main');
  await chosen('default');
  await remove(t, 'namespace/team', t.CLOSED, t.ROOT);
  await as(t, '', 'services');
}

/** Relative times keep updating while the data is unchanged. */
async function timesGoOn(t) {
  const now = Date.now();
  const since = new Date(now - 2000).toISOString();
  const setClock = (time) => void (Date.now = () => time);
  const { identifier } = await t.page.evaluateOnNewDocument(setClock, now);
  await played(t, (path) => path === 'internal/ui/failing' && json([{ Node: 'one', Name: 'down', Status: 'critical', Output: '', ServiceName: '', Since: since }]), async () => {
    await t.goto('overview');
    await t.sees(/\b2 seconds ago\s*down/);
    await t.page.evaluate(setClock, now + 5000);
    await t.sees(/\b7 seconds ago\s*down/);
  });
  await t.page.removeScriptToEvaluateOnNewDocument(identifier);
}

/** A failing sidecar makes its service unhealthy on every page, and a node's health includes its services. */
async function oneHealth(t) {
  await t.put('agent/service/register', { Name: 'limping', Connect: { SidecarService: { Port: 1900, Checks: [{ Name: 'broken', TTL: '1h', Status: 'critical' }] } } });
  await t.goto('services?filter=limping');
  await t.sees(/0\/1\s+limping/);
  await t.goto('services/limping/instances');
  await t.sees(/critical\s+limping on one/);
  await t.sees('broken');
  await t.goto('nodes');
  await t.sees(/critical\s+one/);
  await t.goto('nodes/one');
  await t.sees(/one\s+✕\s+critical/);
  await t.sees(/critical\s+limping\s+limping\s/);
  // The proxy of another agent has the health of the catalog.
  const Service = { Kind: 'connect-proxy', Service: 'limping-far', Port: 1, Proxy: { DestinationServiceName: 'limping' } };
  await t.put('catalog/register', { Node: 'far', Address: '192.0.2.3', Service });
  await t.goto('services/limping/proxies');
  await t.sees(/passing\s+limping-far\s.*\s+managed by another agent/);
  await t.sees(/critical\s+broken\s+limping-sidecar-proxy[^]*not connected/);
  await t.put('catalog/deregister', { Node: 'far' });
  await t.put('agent/service/deregister/limping', '');
}

/** Browsers allow six connections per agent across all tabs. Hidden tabs close their connections, and resume when visible. */
async function manyTabs(t) {
  const tabs = [];
  const blocking = new Set();
  for (let i = 0; i < 4; i++) {
    const tab = await t.page.browser().newPage();
    await t.until('hidden tabs end their blocking queries', () => blocking.size === 0);
    tabs.push(tab);
    tab.on('request', (request) => request.url().includes('index=') && blocking.add(request));
    for (const end of ['requestfinished', 'requestfailed']) tab.on(end, (request) => blocking.delete(request));
    await tab.goto(new URL('ui/dc1/overview', t.OPEN), { waitUntil: 'domcontentloaded' });
    await tab.locator('::-p-text(failure tolerance)').wait();
    await t.until('the visible tab has two blocking queries', () => blocking.size === 2);
  }
  for (const tab of tabs) await tab.close();
  await t.page.bringToFront();
  await t.goto('services');
  await t.sees('live');
  const other = await t.page.browser().newPage();
  await t.put('agent/service/register', { Name: '0-meanwhile' });
  await other.close();
  await t.page.bringToFront();
  await t.sees('0-meanwhile');
  await t.put('agent/service/deregister/0-meanwhile', '');
}

/** Live updates neither collapse expanded content nor move the focus. */
async function keepsWhatIsRead(t) {
  const twin = (id) => t.put('agent/service/register', { Name: '0-twins', ID: id, Port: 80, Check: { CheckID: id, Name: `check of ${id}`, TTL: '1h', Status: 'passing' } });
  await twin('castor');
  await twin('pollux');
  await t.goto('services/0-twins/instances');
  await t.click('::-p-xpath(//summary[contains(., "pollux")])');
  await t.sees('check of pollux');
  await t.page.focus('details[open] button');
  await t.put('agent/check/update/castor', { Status: 'critical', Output: 'has died' });
  await t.sees('has died');
  const read = () => t.page.evaluate(() => [document.activeElement.localName, document.activeElement.closest('details[open]')?.querySelector('summary strong').textContent].join());
  assert.equal(await read(), 'button,pollux');
  await t.goto('services');
  await t.page.locator('::-p-xpath(//a[. = "0-twins"])').wait();
  await t.page.focus('::-p-xpath(//a[. = "0-twins"])');
  await t.put('agent/service/register', { Name: '0-new-one' });
  await t.sees('0-new-one');
  assert.equal(await t.page.evaluate(() => document.activeElement.textContent), '0-twins');
  for (const id of ['castor', 'pollux', '0-new-one']) await t.put(`agent/service/deregister/${id}`, '');
}

/** Going back to a long list restores the scroll position. */
async function comesBack(t) {
  const Services = Array.from({ length: 200 }, (_, i) => ({ Name: `long-${1000 + i}`, Instances: 1, Passing: 1 }));
  const top = () => t.page.$eval('.view', (list) => list.scrollTop);
  await played(t, (path) => path === 'internal/ui/mesh' && json({ Services, Calls: [] }), async () => {
    await t.goto('services');
    await t.sees('200 services');
    await t.page.$eval('.view', (list) => (list.scrollTop = 4400));
    await t.click('::-p-xpath(//a[. = "long-1105"])');
    await t.sees('Instances');
    await t.page.evaluate(() => history.back());
    await t.sees('long-1105');
    await t.until('the list is where it was', async () => (await top()) === 4400);
  });
}

/** While a slow page loads, the previous page can no longer be used. */
async function slow(t) {
  await t.put('kv/slow', 'x');
  await t.goto('kv/slow/edit');
  await t.sees('Save');
  let slow = true;
  await played(t, (path) => slow && path.startsWith('session/') && 'never', async () => {
    await t.goto('kv/slow/edit');
    await t.sees('Save');
    await t.click('nav a[href$="/nodes"]');
    await t.sees('live');
    await t.click('::-p-xpath(//a[. = "one"])');
    await t.sees(/\bLoading…/);
    await t.accessible('loading');
    slow = false;
    await t.click('nav a[href$="/services"]');
    await t.sees('0-steady');
  });
  await remove(t, 'kv/slow');
}

/** Unsaved text is discarded only after confirmation. */
async function unsaved(t) {
  const text = () => t.page.$eval('input[name=description]', (field) => field.value);
  await t.goto('services');
  await t.sees('0-steady');
  await t.click('nav a[href$="/intentions"]');
  await t.click('a[href$="/intentions/create"]');
  await t.page.locator('input[name=description]').fill('long thought about');
  await t.click('nav a[href$="/nodes"]');
  await t.sees('Leave without saving?');
  await t.picture('unsaved');
  await t.accessible('unsaved');
  await t.button('Cancel');
  assert.equal(await text(), 'long thought about');
  assert.equal(await t.page.evaluate(() => dispatchEvent(new Event('beforeunload', { cancelable: true }))), false);
  await t.page.evaluate(() => history.back());
  await t.sees('Leave without saving?');
  assert.equal(await text(), 'long thought about');
  await t.button('Leave');
  await t.sees('highest precedence applies');
  assert.ok(t.page.url().endsWith('/intentions'));
  // There is no prompt after saving.
  await t.click('a[href$="/intentions/create"]');
  for (const end of ['source', 'destination']) await t.page.locator(`input[name=${end}]`).fill(`some-${end}`);
  await t.click('main button.main');
  await t.sees('some-source → some-destination');
  await remove(t, 'connect/intentions/exact?source=some-source&destination=some-destination');
}

/** A service's topology names the deciding intention, even a wildcard one. */
async function reason(t) {
  const sidecar = (name, port, upstreams) => t.put('agent/service/register', { Name: name, Connect: { SidecarService: { Port: port, Proxy: { Upstreams: upstreams } } } });
  await sidecar('asks', 1910, [{ DestinationName: 'answers', LocalBindPort: 1911 }]);
  await sidecar('answers', 1920, []);
  const all = 'connect/intentions/exact?source=*&destination=*';
  const before = (await fetch(new URL(`v1/${all}`, t.OPEN))).ok;
  await t.put(all, { Action: 'deny' });
  await t.goto('services/asks');
  await t.click('[aria-label^="asks to answers"]');
  await t.sees('Connections from asks to answers are denied by the intention * → *.');
  await t.button('Cancel');
  await remove(t, all);
  await t.click('[aria-label="asks to answers: allowed. Edit intention"]');
  await t.sees('Connections from asks to answers are allowed by the default policy.');
  await t.button('Cancel');
  // The default is checked again only when a wildcard intention changes.
  let checks = 0;
  await played(t, (path, query) => void (path === 'connect/intentions/check' && query.get('source') === '-' && checks++), async () => {
    await t.click('nav a[href$="/intentions"]');
    await t.sees('Deny by default');
    const exact = 'connect/intentions/exact?source=asks&destination=answers';
    await t.put(exact, { Action: 'allow' });
    await t.sees('asks → answers');
    await t.put(all, { Action: 'deny' });
    await t.sees('destination are denied');
    assert.equal(checks, 2);
    await remove(t, exact);
  });
  assert.doesNotMatch(await t.text(), /Deny by default/);
  if (!before) await remove(t, all);
  for (const name of ['asks', 'answers']) await t.put(`agent/service/deregister/${name}`, '');
}

/** The search field finds keys and folders by full or partial name. */
async function finds(t) {
  for (const key of ['lonely', 'deep/down/here']) await t.put(`kv/${key}`, 'x');
  for (const [text, end, wanted] of [['lonely', '/kv/lonely/edit', 'Save'], ['deep/down', '/kv/deep/down/', 'here'], ['deep/down/here', '/here/edit', 'Save'], ['down/he', '?deep=&filter=down%2Fhe', 'deep/down/here'], ['stead', '/services?filter=stead', '0-steady']]) {
    await t.goto('datacenters');
    await t.sees('local, primary');
    await t.page.keyboard.press('/');
    await t.page.keyboard.type(text);
    await t.page.keyboard.press('Enter');
    await t.sees(wanted);
    assert.ok(t.page.url().endsWith(end), `${text} leads to ${t.page.url()}`);
  }
  for (const key of ['lonely', 'deep/down/here']) await remove(t, `kv/${key}`);
}

/** Single sign-on also starts over plain HTTP on a host name, an insecure context with fewer browser APIs. */
async function signsOn(t) {
  await as(t, '', 'services');
  await t.page.evaluate(() => Object.defineProperty(crypto, 'randomUUID', { value: undefined }));
  let begun;
  await played(t, (path) => path === 'acl/oidc/auth-url' && (begun = json({ AuthURL: new URL('ui/dc1/datacenters', t.CLOSED) })), async () => {
    await t.click('.user button');
    await t.click('dialog summary');
    await t.page.locator('dialog input[name=method]').fill('company');
    await t.button('Continue');
    await t.sees('local, primary');
  });
  assert.ok(begun);
}

/** Links to Consul's UI open the equivalent pages. */
async function links(t) {
  await t.put('agent/service/register', { Name: 'uneasy', Check: { Name: 'so-so', TTL: '1h', Status: 'warning' } });
  const names = () => t.page.$$eval('.rows strong a', (all) => all.map((one) => one.textContent));
  await t.goto('services?sort=Name:desc&status=warning,critical');
  await t.sees('uneasy');
  assert.ok(!(await names()).includes('0-steady'));
  assert.deepEqual(await names(), (await names()).sort().reverse());
  await t.goto('services?status=empty');
  await t.sees(/No services match your search|0\/0/);
  for (const [path, end, wanted] of [
    ['ui/settings', '/dc1/services', '0-steady'],
    ['ui/dc1/routing-config/0-steady', '/services/0-steady/routing', 'No splitter configured'],
    ['ui/dc1/services/0-steady/intentions/create', '/intentions/create?destination=0-steady', 'Create intention'],
    ['ui/dc1/services/0-steady/one/0-steady', '/services/0-steady/instances/one/0-steady', '0-steady on one'],
    ['ui/dc1/services/0-steady/instances/one/former/metadata', '/metadata', /Instance former is no longer registered on one. Current instances:\s.*0-steady on one/s],
  ]) {
    await t.page.goto(new URL(path, t.OPEN));
    await t.sees(wanted);
    assert.ok(t.page.url().endsWith(end), `${path} leads to ${t.page.url()}`);
  }
  assert.ok(!(await t.text()).includes('undefined'), 'a service without a port has none');
  await t.put('agent/service/deregister/uneasy', '');
}

/** Opens a UI page with a new token that has these ACL rules, or anonymously if there are none. */
export async function as(t, rules, path) {
  const name = `rules-${Date.now()}`;
  let token = null;
  if (rules) {
    await t.put('acl/policy', { Name: name, Rules: rules }, t.CLOSED, t.ROOT);
    token = await (await t.put('acl/token', { Policies: [{ Name: name }] }, t.CLOSED, t.ROOT)).json();
  }
  await t.goto('services', t.CLOSED);
  await t.page.evaluate((who) => {
    localStorage.clear();
    sessionStorage.clear();
    if (who) sessionStorage.setItem('consul:token', JSON.stringify(who));
  }, token);
  await t.goto(path, t.CLOSED);
}

/** A user who cannot read all health data is not told that everything is healthy. */
async function partly(t) {
  await t.put('agent/service/register', { Name: 'ill', Check: { Name: 'down', TTL: '1h', Status: 'critical' } }, t.CLOSED, t.ROOT);
  await as(t, '', 'overview');
  await t.sees('No visible health checks are failing. You are not logged in, so ACLs may hide');
  await as(t, 'key_prefix "" { policy = "read" }', 'overview');
  await t.sees('No visible health checks are failing. ACLs may hide some services and nodes from your token');
  await t.accessible('an overview of nothing');
  await as(t, 'node_prefix "" { policy = "read" }', 'nodes/one');
  await t.sees('Viewing sessions on this node requires session "one" = "read"');
  await as(t, 'node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }', 'overview');
  await t.sees(/\d+ failing checks?\.\s/);
  await as(t, '', 'services');
}

/**
 * Tests the UI during outages. Names begin with 0 so that they sort first and are visible without scrolling.
 * @param {object} t the helpers of `page.mjs`
 */
export async function outages(t) {
  await t.put('agent/service/register', { Name: '0-steady' });
  await noLeader(t);
  await silence(t);
  await failedServer(t);
  await findings(t);
  await lostDatacenter(t);
  await belowMinimum(t);
  await whereOneIs(t);
  await timesGoOn(t);
  await oneHealth(t);
  await manyTabs(t);
  await keepsWhatIsRead(t);
  await comesBack(t);
  await slow(t);
  await unsaved(t);
  await reason(t);
  await finds(t);
  await signsOn(t);
  await links(t);
  await partly(t);
  await t.put('agent/service/deregister/0-steady', '');
}
