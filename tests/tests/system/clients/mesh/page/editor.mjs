// The code editor: what it highlights and reports, and what it leaves alone.
import assert from 'node:assert/strict';
import { played } from './outages.mjs';

/** Sample texts per format, each with the line of its first syntax error (0 if valid). @type {Record<string, [string, number][]>} */
const SAMPLES = {
  JSON: [['\ufeff{"a": [1, null]}', 0], ['{\n"a": 1,\n}', 3], ['{\n"a": tru}', 2], ['// no\n1', 1], ['{}\n{}', 2]],
  YAML: [['\ufeffa: 1\n---\nb: !Ref c', 0], ['a: 1\na: 2', 2], ['a:\n\tb: 1', 2], ['a: "b', 1]],
  HCL: [
    ['\ufeffkey_prefix "" { policy = "read" }', 0], ['R = [{ Match { "a.b" = 1, c = -2 } d = 1 },]', 0], ['a = <<-EOF\n"{\n  EOF\n/* {\n*/ b = "${f("}")}\\""', 0],
    ['a = {\nfor k, v in b :\nk => v\n}\nc = (d == 1\n? 2 : 3)', 0], ['a\n{\n}', 0],
    ['a = 1\nb = "c\nd = "e"', 2], ['a {\nb = 1', 1], ['a = [1\n}', 2], ['a =\nb = 1', 1], ['a = 1\nb "c"\nd = 1', 2], ['a = [\n"b"\n"c"]', 3], ['a = <<E\nb', 1], ['}', 1],
  ],
};

/** @param {Record<string, any>} t the browser and its helpers */
export async function editor({ page, goto, sees, click, button, put, write, everyLook, OPEN }) {
  await put('kv/code/app.yaml', 'port: 80\r\nname: "shop"\r\n');
  await goto('kv/code/app.yaml/edit');
  await sees('No YAML syntax errors found');
  assert.match(await page.$eval('.code >>> .cm-lineNumbers', (gutter) => gutter.innerText), /^1\s+2\s+3$/);
  const colours = await page.$$eval('.code >>> .cm-line span', (all) => all.map((span) => getComputedStyle(span).color));
  assert.ok(new Set(colours).size > 1, 'the policy lets the styles of the editor apply');

  // In the editor, a slash is typed as text and does not trigger the search shortcut.
  await click('.code >>> .cm-content');
  await page.keyboard.type('port: /');
  await sees('Line 3, column 1: Map keys must be unique');
  await everyLook('editor');
  await click('nav a[href$="/nodes"]');
  await sees('Leave without saving?');
  await button('Cancel');
  await button('Save');
  await sees('✓ Saved');
  assert.equal(await (await fetch(new URL('v1/kv/code/app.yaml?raw', OPEN))).text(), 'port: 80\r\nname: "shop"\r\nport: /');
  await page.select('select[name=format]', 'JSON');
  await sees('Line 1, column 1: Invalid symbol');

  // The history explains how to get one, and asks before a revert replaces a value.
  await button('History');
  await sees("praetor kv history enable 'code/'");
  await button('Close');
  // The status decides, not the wording.
  for (const [status, body, wanted] of [[400, 'Other words', 'praetor kv history enable'], [500, 'No history is kept', '500 No history is kept']]) {
    await played({ page }, (path) => path.startsWith('kv-history/versions/') && { status, body }, async () => {
      await button('History');
      await sees(wanted);
      await button('Close');
    });
  }
  await put('kv-history/prefix/code/', '');
  await put('kv/code/app.yaml', 'port: 81');
  await put('kv/code/app.yaml', 'port: 82');
  await button('History');
  await button('Compare');
  await page.waitForSelector('.diff ins::-p-text(+port: 81)');
  await button('Revert to this version');
  await sees('Revert this key?');
  const stored = async () => (await fetch(new URL('v1/kv/code/app.yaml?raw', OPEN))).text();
  assert.equal(await stored(), 'port: 82');
  await button('Revert');
  await page.waitForSelector('dialog', { hidden: true });
  assert.equal(await stored(), 'port: 81');

  await goto('kv/create');
  await write('service {\n  port =\n}');
  await sees('Line 2, column 8: Expected a value after =');
  for (const [format, samples] of Object.entries(SAMPLES)) {
    const found = await page.evaluate(async (format, samples) => {
      const { FORMATS } = await import(performance.getEntriesByType('resource').find((file) => file.name.endsWith('/editor-syntax.js')).name);
      return samples.map(([text]) => {
        const mistake = FORMATS.get(format).check(text);
        return [text, mistake ? text.slice(0, mistake.from).split('\n').length : 0];
      });
    }, format, samples);
    assert.deepEqual(found, samples);
  }
}
