// Editing in the UI changes nothing else, and never overwrites concurrent changes.
import assert from 'node:assert/strict';
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

/** @param {any} t the browser and the helpers of `page.mjs` */
export async function editing(t) {
  await oddKeys(t);
  await asTheyWere(t);
  await files(t);
  await deleted(t);
  await imported(t);
  await moved(t);
  await heldKey(t);
  await intentions(t);
  await allNamespaces(t);
  await partOfTheKeys(t);
  await namespaces(t);
  await payload(t);
  await owner(t);
  await policies(t);
  await identities(t);
  await t.until('the key goes by itself, though it was saved', async () => !('kept/presence' in (await stored(t))));
  await t.button('Log out');
  await t.sees('Log in');
}

/** Writes keys in a transaction, which preserves names that a URL path would normalize. */
const keys = ({ put }, values) => put('txn', Object.entries(values).map(([Key, text]) => ({ KV: { Verb: 'set', Key, Value: Buffer.from(text).toString('base64') } })));

/** All keys and their values. */
async function stored({ OPEN }, below = '') {
  const answer = await fetch(new URL('v1/kv/?recurse', OPEN));
  const all = answer.status === 404 ? [] : await answer.json();
  return Object.fromEntries(all.filter((e) => e.Key.startsWith(below)).map((e) => [e.Key, Buffer.from(e.Value ?? '', 'base64').toString()]));
}

/** Confirms the open dialog. */
const agree = ({ click }) => click('dialog .danger');

/** Keys may have names that URL path cleaning would alter. */
async function oddKeys(t) {
  const { page, goto, sees, click, button } = t;
  const before = await stored(t);
  await keys(t, { '/odd': 'lead', odd: 'plain', 'odd/a': 'a', 'odd//b': 'b', 'odd/../c': 'c', 'odd/./d': 'd', 'odd/': 'itself', '..': 'dots', 'odd\nline': 'two' });
  const open = async (...links) => {
    await goto('kv');
    for (const name of links) await click(`::-p-aria([name="${name}"][role="link"])`);
  };
  for (const [links, key] of [[['/', 'odd'], '/odd'], [['odd/', '/', 'b'], 'odd//b'], [['odd/', '../', 'c'], 'odd/../c'], [['odd/', './', 'd'], 'odd/./d'], [['odd/', '(folder key)'], 'odd/'], [['odd line'], 'odd\nline'], [['..'], '..']]) {
    await open(...links);
    await sees('Save');
    // The key's URL also survives a reload.
    await page.reload({ waitUntil: 'domcontentloaded' });
    await sees('Save');
    const value = (await stored(t))[key];
    assert.equal(await page.$eval('textarea', (area) => area.value), value, key);
    await t.write(`${value} edited`);
    await button('Save');
    await sees('✓ Saved');
    assert.equal((await stored(t))[key], `${value} edited`);
  }
  await button('Delete');
  await agree(t);
  await sees('Create key');
  assert.ok(!('..' in (await stored(t))));

  await open('odd/', '/');
  await click('::-p-aria([name="Create key"][role="link"])');
  await page.locator('input[name=key]').fill('odd//new');
  await button('Create');
  await sees('Save');
  assert.equal((await stored(t))['odd//new'], '');

  // Deleting a folder deletes its contents, and no other folder.
  await open('odd/', '/');
  await button('Delete folder');
  await sees('Delete 2 keys?');
  await agree(t);
  await sees('4 keys');
  await open('/');
  await button('Delete folder');
  await sees('Delete 1 key?');
  await agree(t);
  await sees('odd/');
  assert.deepEqual(await stored(t), { ...before, odd: 'plain', 'odd\nline': 'two edited', 'odd/': 'itself edited', 'odd/a': 'a', 'odd/../c': 'c edited', 'odd/./d': 'd edited' });
}

/** Saving preserves everything that was not edited. */
async function asTheyWere(t) {
  const { page, goto, sees, button, put, until, OPEN } = t;
  const json = async () => (await fetch(new URL('v1/kv/kept/ends', OPEN))).text();
  await put('kv/kept/presence?ttl=15s', 'here');
  await goto('kv/kept/presence/edit');
  await button('Save');
  await sees('Nothing to save');
  await put('kv/kept/ends?flags=18446744073709551615', '\ufeffone\r\ntwo\nthree\r\n');
  await goto('kv/kept/ends/edit');
  await sees('18446744073709551615');
  await button('Save');
  await sees('Nothing to save');
  assert.equal((await stored(t))['kept/ends'], '\ufeffone\r\ntwo\nthree\r\n');
  assert.match(await json(), /"Flags": ?18446744073709551615\b/);
  await t.write('\ufeffone\ntwo\nand a half\nthree\n');
  await button('Save');
  await sees('✓ Saved');
  assert.equal((await stored(t))['kept/ends'], '\ufeffone\r\ntwo\nand a half\r\nthree\r\n');

  // The editor can also set a TTL.
  await put('kv/kept/short', 'x');
  await goto('kv/kept/short/edit');
  await page.locator('input[name=ttl]').fill('1s');
  await button('Save');
  await sees('✓ Saved');
  await until('the key goes by itself', async () => !('kept/short' in (await stored(t))));
}

/** Keys can be downloaded to files and uploaded from them. */
async function files(t) {
  const { page, goto, sees, button, put, until } = t;
  const dir = await mkdtemp(join(tmpdir(), 'keys-'));
  const client = await page.createCDPSession();
  await client.send('Browser.setDownloadBehavior', { behavior: 'allow', downloadPath: dir });
  /** Waits until a download is non-empty, and returns its content. */
  const loaded = async (name) => {
    let text = '';
    await until(`${name} is loaded`, async () => (text = await readFile(join(dir, name), 'utf8').catch(() => '')));
    return text;
  };
  await put('kv/files/one?flags=9007199254740993', 'before');
  await goto('kv/files/one/edit');
  await t.write('after');
  await button('Save');
  await sees('✓ Saved');
  await button('Download');
  assert.equal(await loaded('one'), 'after');

  await goto('kv/files/');
  await sees(/\b1 key\b/);
  await page.setOfflineMode(true);
  await button('Export');
  await sees(/files\/:\s+agent unreachable/);
  await page.setOfflineMode(false);
  await button('Export');
  assert.match(await loaded('files-.json'), /"key": "files\/one",\s+"flags": 9007199254740993,\s+"value": "YWZ0ZXI="/);
  await client.detach();
  await rm(dir, { recursive: true });
}

/** A delete does not silently discard a concurrent write. */
async function deleted(t) {
  const { page, goto, sees, button, put } = t;
  await put('kv/gone/key', 'mine');
  await goto('kv/gone/key/edit');
  await sees('Save');
  await put('kv/gone/key', 'theirs');
  await button('Delete');
  await agree(t);
  await sees(/Conflict: this key was modified after you opened it[^]*theirs/);
  assert.equal((await stored(t))['gone/key'], 'theirs');
  await button('Delete anyway');
  await sees('No keys found');
  assert.ok(!('gone/key' in (await stored(t))));

  // An upload does not silently overwrite a concurrent write either.
  await put('kv/gone/bytes', '\0');
  await goto('kv/gone/bytes/edit');
  await sees('Binary value, 1 byte.');
  await put('kv/gone/bytes', 'theirs');
  const dir = await mkdtemp(join(tmpdir(), 'keys-'));
  await writeFile(join(dir, 'mine'), 'mine');
  await (await page.$('input[type=file]')).uploadFile(join(dir, 'mine'));
  await sees(/Conflict: this key was modified after you opened it[^]*theirs/);
  await button('Overwrite');
  await holds(t, 'textarea', 'mine');
  await rm(dir, { recursive: true });
}

/** An import is atomic, and overwrites nothing without confirmation. */
async function imported(t) {
  const { page, goto, sees, button, put, until } = t;
  const dir = await mkdtemp(join(tmpdir(), 'keys-'));
  const path = join(dir, 'keys.json');
  const choose = async (all) => {
    await writeFile(path, JSON.stringify(all));
    await (await page.$('input[type=file]')).uploadFile(path);
  };
  const all = Array.from({ length: 65 }, (_, i) => ({ key: `in/${i}`, flags: i, value: Buffer.from(`new ${i}`).toString('base64') }));
  await put('kv/in/7', 'old');
  await goto('kv/in/');
  await sees(/\b1 key\b/);
  await choose([...all.slice(0, 64), { key: 'in/64', value: 'no base64!' }]);
  await sees('Nothing was imported: key 65, in/64, has a value that is not base64');
  assert.deepEqual(await stored(t, 'in/'), { 'in/7': 'old' });
  await choose(all);
  await sees('Import 65 keys?');
  await sees('64 keys in keys.json are new. 1 key will be overwritten.');
  await t.accessible('import');
  await button('Cancel');
  await until('the question is gone', async () => !(await page.$('dialog')));
  assert.deepEqual(await stored(t, 'in/'), { 'in/7': 'old' });
  // A concurrent change happens while the confirmation dialog is open.
  await choose(all);
  await sees('Import 65 keys?');
  await put('kv/in/7', 'newer');
  await agree(t);
  await sees(/Nothing was imported. Keys were modified after.*in\/7/);
  await button('Cancel');
  await choose(all);
  await agree(t);
  await sees('65 keys');
  await until('the list shows them', async () => !(await page.$('dialog')));
  const now = await stored(t, 'in/');
  assert.deepEqual([Object.keys(now).length, now['in/7'], now['in/64']], [65, 'new 7', 'new 64']);
  await rm(dir, { recursive: true });
}

/** Renaming a key keeps all its attributes, and never overwrites another key. */
async function moved(t) {
  const { page, goto, sees, button, put, OPEN } = t;
  await put('kv/move/old?flags=9007199254740993', 'value');
  await put('kv/move/other', 'other');
  await goto('kv/move/old/edit');
  const to = async (name, how) => {
    await button('Move or copy');
    await page.locator('dialog input').fill(name);
    await button(how);
  };
  await to('move/other', 'Move');
  await sees('Key move/other already exists');
  await t.accessible('move');
  await button('Cancel');
  await to('move//new', 'Copy');
  await sees(/new\s+Flags\s+9007199254740993/);
  assert.deepEqual(await stored(t, 'move/'), { 'move//new': 'value', 'move/old': 'value', 'move/other': 'other' });
  await to('move/newer', 'Move');
  await sees(/newer\s+Flags/);
  assert.deepEqual(await stored(t, 'move/'), { 'move/newer': 'value', 'move/old': 'value', 'move/other': 'other' });
  assert.match(await (await fetch(new URL('v1/kv/move/newer', OPEN))).text(), /9007199254740993/);
  await put('kv/move/newer', 'changed');
  await to('move/newest', 'Move');
  await sees('Conflict: this key was modified after you opened it');
  assert.ok(!('move/newest' in (await stored(t))));
}

/** Holding Enter down does not confirm the dialog that it opened. */
async function heldKey({ page, goto, sees, put, until, OPEN }) {
  await put('kv/held/key', 'x');
  await goto('kv/held/');
  await sees(/\b1 key\b/);
  const focused = () => page.evaluate(() => document.activeElement?.textContent);
  await page.focus('::-p-aria([name="Delete folder"][role="button"])');
  await page.keyboard.down('Enter');
  await sees('Delete 1 key?');
  await until('Cancel has the focus', async () => (await focused()) === 'Cancel');
  await page.keyboard.down('Enter');
  await sees('Delete 1 key?');
  await page.keyboard.up('Enter');
  await page.keyboard.press('Enter');
  await until('the question is gone', async () => (await focused()) === 'Delete folder');
  assert.equal((await fetch(new URL('v1/kv/held/key', OPEN))).status, 200);
}

/** An intention is never overwritten silently. */
async function intentions(t) {
  const { page, goto, sees, button, put, accessible, OPEN } = t;
  const exact = 'connect/intentions/exact?source=till&destination=vault';
  const stored = async () => (await fetch(new URL(`v1/${exact}`, OPEN))).json();
  const Permissions = [{ Action: 'allow', HTTP: { PathPrefix: '/pay' } }];
  await put('config', { Kind: 'service-defaults', Name: 'vault', Protocol: 'http' });
  await put(exact, { Permissions, Description: 'by hand' });
  await put('connect/intentions/exact?source=*&destination=vault', { Action: 'deny' });
  await goto('intentions/create');
  await page.locator('input[name=source]').fill('till');
  await page.locator('input[name=destination]').fill('vault');
  await button('Save');
  await sees('An intention for till → vault already exists');
  assert.deepEqual((await stored()).Permissions, Permissions);
  await page.locator('::-p-aria([name="View intention"][role="link"])').click();
  await sees('Leave without saving?');
  await agree(t);
  await sees('Delete');
  assert.equal(await page.$eval('input[name=description]', (field) => field.value), 'by hand');

  // A change to another intention of the same service is not a conflict, but a change to this intention is.
  await put('connect/intentions/exact?source=*&destination=vault', { Action: 'allow' });
  await page.locator('input[name=description]').fill('by the page');
  await button('Save');
  await sees('till → vault');
  await page.locator('::-p-aria([name="till → vault"][role="link"])').click();
  await sees('Delete');
  assert.deepEqual([(await stored()).Description, (await stored()).Permissions], ['by the page', Permissions]);
  await put(exact, { Action: 'deny', Description: 'an attack' });
  await button('Save');
  await sees(/Conflict: this intention was modified[^]*deny\s+an attack/);
  await accessible('intention changed meanwhile');
  assert.equal((await stored()).Action, 'deny');
  await button('Delete');
  await t.click('dialog .danger');
  await sees('Delete anyway');
  await button('Discard my changes');
  await holds(t, 'select[name=action]', 'deny');
  await page.locator('select[name=action]').fill('allow');
  await button('Save');
  await sees('highest precedence applies');
  assert.equal((await stored()).Action, 'allow');
}

/** An intention for all namespaces is created, edited and deleted like any other. */
async function allNamespaces(t) {
  const { page, goto, sees, button, click, until, OPEN } = t;
  const entry = () => fetch(new URL('v1/config/service-intentions/*?ns=*', OPEN));
  const sources = async () => (await (await entry()).json()).Sources.map((s) => [s.Namespace ?? 'default', s.Name, s.Action]);
  const open = async () => {
    await click('::-p-aria([name="scout → */*"][role="link"])');
    await sees('Delete');
  };
  await goto('intentions/create');
  await page.locator('input[name=source]').fill('scout');
  await page.locator('input[name=destination]').fill('*/*');
  await button('Save');
  await open();
  assert.deepEqual(await sources(), [['default', 'scout', 'allow']]);
  await page.locator('select[name=action]').fill('deny');
  await button('Save');
  await open();
  assert.deepEqual(await sources(), [['default', 'scout', 'deny']]);
  await button('Delete');
  await agree(t);
  await until('the entry is deleted with its last source', async () => (await entry()).status === 404);
}

/** A user who cannot read all keys is warned that the export is incomplete. */
async function partOfTheKeys(t) {
  const { sees, button, put, CLOSED, ROOT } = t;
  for (const key of ['part/open', 'part/closed']) await put(`kv/${key}`, 'x', CLOSED, ROOT);
  await loggedIn(t, 'kv/part/', 'key "part/open" { policy = "read" }');
  await sees(/\b1 key\b/);
  await button('Export');
  await sees('only the keys your token can read');
}

/** A namespace cannot be created twice, and can be deleted once it is empty. */
async function namespaces(t) {
  const { page, goto, sees, button, put, OPEN } = t;
  const Name = `desk-${Date.now()}`;
  await put('namespace', { Name, Description: 'by hand' });
  await put(`kv/x?ns=${Name}`, 'x');
  await goto('namespaces');
  await page.locator('input[name=name]').fill(Name);
  await button('Create');
  await sees(`A namespace named ${Name} already exists`);
  await sees('by hand');
  await button(`Delete ${Name}`);
  await sees('The namespace must be empty');
  await agree(t);
  await sees('is not empty, remove what it holds first');
  await fetch(new URL(`v1/kv/x?ns=${Name}`, OPEN), { method: 'DELETE' });
  await agree(t);
  await page.waitForFunction((name) => !document.querySelector('main').innerText.includes(name), {}, Name);
}

/** Event payloads may contain non-ASCII text. */
async function payload({ goto, sees, put }) {
  await put('event/fire/editing', 'größer');
  await goto('events');
  await sees('größer');
}

/** Logs in with a new token that has these rules, and opens a page. */
async function loggedIn({ page, goto, sees, put, CLOSED, ROOT }, path, rules) {
  const Name = `editing-${Date.now()}`;
  await put('acl/policy', { Name, Rules: rules }, CLOSED, ROOT);
  const { SecretID } = await (await put('acl/token', { Description: Name, Policies: [{ Name }] }, CLOSED, ROOT)).json();
  await enter({ page, goto, sees, CLOSED }, path, SecretID);
}

/** Logs in with `secret`, and opens a page. */
async function enter({ page, goto, sees, CLOSED }, path, secret) {
  await goto(path, CLOSED);
  await page.waitForSelector('.user button');
  if (await page.$('::-p-aria([name="Log out"][role="button"])')) await page.locator('.user button').click();
  await page.locator('::-p-aria([name="Log in"][role="button"])').click();
  await page.locator('dialog input[name=secret]').fill(secret);
  await page.locator('dialog button.main').click();
  await sees('Log out');
}

/** The owner of a single service can edit its intentions. */
async function owner(t) {
  const { page, sees, button } = t;
  await loggedIn(t, 'intentions', 'service "shelf" { policy = "write" intentions = "write" }');
  await page.locator('::-p-aria([name="Create intention"][role="link"])').click();
  await page.locator('input[name=source]').fill('till');
  await page.locator('input[name=destination]').fill('drawer');
  await button('Save');
  await sees('"drawer"');
  await page.locator('input[name=destination]').fill('shelf');
  await button('Save');
  await sees('till → shelf');
}

/** The example text in the policy form is not saved as rules. */
async function policies(t) {
  const { sees, button, put, CLOSED, ROOT } = t;
  const { ID } = await (await put('acl/policy', { Name: `empty-${Date.now()}` }, CLOSED, ROOT)).json();
  await enter(t, `acls/policies/${ID}`, ROOT);
  await button('Save');
  await sees('✓ Saved');
  const now = await fetch(new URL(`v1/acl/policy/${ID}`, CLOSED), { headers: { 'X-Consul-Token': ROOT } });
  assert.equal((await now.json()).Rules, '');
}

/** A token's identities are displayed, and are preserved when it is saved. */
async function identities(t) {
  const { page, sees, button, put, CLOSED, ROOT } = t;
  const Description = `identities-${Date.now()}`;
  const rights = {
    ServiceIdentities: [{ ServiceName: 'till', Datacenters: ['dc1'] }], NodeIdentities: [{ NodeName: 'desk', Datacenter: 'dc1' }],
    TemplatedPolicies: [{ TemplateName: 'builtin/service', TemplateVariables: { Name: 'shelf' } }],
  };
  const { AccessorID } = await (await put('acl/token', { Description, ...rights }, CLOSED, ROOT)).json();
  const now = async () => (await fetch(new URL(`v1/acl/token/${AccessorID}`, CLOSED), { headers: { 'X-Consul-Token': ROOT } })).json();
  const before = await now();
  await enter(t, `acls/tokens/${AccessorID}`, ROOT);
  await t.goto('acls/tokens/00000000-0000-0000-0000-000000000002', t.CLOSED);
  await sees('all datacenters');
  assert.doesNotMatch(await page.$eval('main', (main) => main.innerText), /Created|ago/);
  await t.goto(`acls/tokens/${AccessorID}`, t.CLOSED);
  for (const text of ['till in dc1', 'desk in dc1', 'builtin/service name = shelf']) await sees(text);
  await t.accessible('identities');
  await page.locator('input[name=description]').fill('edited');
  await button('Save');
  await sees('✓ Saved');
  const after = await now();
  assert.equal(after.Description, 'edited');
  for (const name of Object.keys(rights)) assert.deepEqual(after[name], before[name]);

  await put(`acl/token/${AccessorID}`, { ...after, Description: 'by somebody else' }, CLOSED, ROOT);
  await button('Save');
  await sees(/Conflict: this token was modified[^]*by somebody else/);
  assert.equal((await now()).Description, 'by somebody else');
}

/** Waits until the form field that the selector `field` matches has `value`. */
const holds = ({ page }, field, value) => page.waitForFunction((selector, wanted) => document.querySelector(selector)?.value === wanted, {}, field, value);
