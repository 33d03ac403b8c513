// Creates, inspects and deletes a peering through the UIs of both clusters.
import assert from 'node:assert/strict';

/** @param {Record<string, any>} t the browser, its helpers and both agents */
export async function peers({ page, goto, sees, click, button, put, picture, accessible, OPEN, CLOSED, ROOT }) {
  const shown = async (name) => (await picture(name), accessible(name));
  await put('agent/service/register', { Name: 'ledger', Address: '10.0.0.7', Port: 80 }, CLOSED, ROOT);
  await put('config', { Kind: 'exported-services', Name: 'default', Services: [{ Name: 'ledger', Consumers: [{ Peer: 'west' }] }] }, CLOSED, ROOT);

  await goto('peers', CLOSED);
  await page.evaluate((SecretID) => sessionStorage.setItem('consul:token', JSON.stringify({ SecretID, AccessorID: 'root' })), ROOT);
  await page.reload();
  await sees('No peers yet');
  await button('Generate token');
  await page.locator('dialog input[name=name]').fill('West');
  await click('dialog .main');
  await sees('is not a valid peer name');
  await page.locator('dialog input[name=name]').fill('west');
  await click('dialog .main');
  const token = await page.locator('dialog pre').map((pre) => pre.textContent).wait();
  await shown('peer-token');
  await button('Done');
  await sees(/State\s+\W\s+pending/);

  await goto('peers');
  await button('Enter token');
  await page.locator('dialog input[name=name]').fill('east');
  await page.$eval('dialog textarea', (area, text) => (area.value = text), token);
  await click('dialog .main');
  await sees(/State\s+\W\s+active/);
  await sees('ledger');
  await shown('peer');
  await click('main li a');
  await sees('Imported from the peer east');
  await sees('10.0.0.7:80');
  assert.equal(page.url(), new URL('ui/:east/dc1/services/ledger', OPEN).href);
  await goto('services');
  await sees(/1\/1\s+ledger\s+imported from east/);
  await goto('peers');
  await sees('1 imported · 0 exported');
  await shown('peers');

  // Intention sources from a peer, a sameness group and the local cluster may share a service name.
  await put('config', { Kind: 'sameness-group', Name: 'all', Members: [{ Peer: 'east' }] });
  const Sources = [{ SamenessGroup: 'all' }, { Peer: 'east' }, {}].map((source) => ({ ...source, Name: 'ledger', Action: 'allow' }));
  await put('config', { Kind: 'service-intentions', Name: 'audit', Sources });
  await goto('services/audit/intentions');
  await sees('peer:east/ledger');
  await click('a[href*="sameness-group"]');
  await button('Delete');
  await click('dialog .danger');
  await sees('highest precedence');
  const entry = await (await fetch(new URL('v1/config/service-intentions/audit', OPEN))).json();
  assert.deepEqual(entry.Sources.map((s) => s.SamenessGroup ?? s.Peer ?? 'local').sort(), ['east', 'local']);

  await goto('peers/west/exported-services', CLOSED);
  await sees('ledger');
  await button('Regenerate token');
  await click('dialog .main');
  assert.notEqual(await page.locator('dialog pre').map((pre) => pre.textContent).wait(), token);
  await button('Done');
  await button('Delete');
  await click('dialog .danger');
  await sees('No peers yet');
  await goto('peers/east');
  await sees(/State\s+\W\s+terminated/);
}
