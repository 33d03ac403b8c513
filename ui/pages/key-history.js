// @ts-check
/** The versions of a key, with a diff and a revert for each. */

import { encodeKey } from '../address.js';
import { ask, read } from '../api.js';
import { dialog, guarded, h, quantity, replace, table, time } from '../dom.js';

/** @typedef {{ Index: number, Deleted: boolean, Size: number, Time?: string, AccessorID?: string }} Version */

/** The maximum number of versions in the table. The CLI lists all. */
const SHOWN = 100;

/**
 * @param {string} key @param {boolean} writable
 * @param {() => void} reverted called after a revert
 */
export function showHistory(key, writable, reverted) {
  const path = encodeKey(key);
  dialog(`History of ${key}`, (close) => {
    const [list, detail] = [h('div'), h('div', { 'aria-live': 'polite' })];

    /** @param {Version} version @param {Version} current */
    async function revert(version, current) {
      const params = { to: String(version.Index), cas: String(current.Deleted ? 0 : current.Index) };
      const done = await (await ask(`kv-history/revert/${path}`, { method: 'PUT', params })).json();
      if (!done) throw new Error('Conflict: this key was modified after you opened its history.');
      close();
      reverted();
    }

    /** Shows what a revert would change. @param {Version} version @param {Version} current */
    async function compare(version, current) {
      const params = { from: String(current.Index), to: String(version.Index) };
      const diff = await (await ask(`kv-history/diff/${path}`, { params })).text();
      const button = h('button.danger', { type: 'button', click: guarded(detail, () => revert(version, current)) }, 'Revert to this version');
      replace(detail, diff ? [h('pre', { tabindex: '0', 'aria-label': 'Difference' }, diff), writable && button] : h('p', null, 'This version equals the current one.'));
    }

    guarded(list, async () => {
      /** @type {Version[]} */
      const versions = await read(`kv-history/versions/${path}`);
      const rows = versions.slice(0, SHOWN).map((version, at) => [
        String(version.Index),
        version.Time ? time(version.Time) : 'unknown',
        version.AccessorID ? h('code', null, version.AccessorID) : '',
        version.Deleted ? 'deleted' : quantity(version.Size, 'bytes'),
        at ? h('button', { type: 'button', click: guarded(detail, () => compare(version, versions[0])) }, 'Compare') : 'current',
      ]);
      replace(list, rows.length ? table(['Index', 'Written', 'Token', 'Value', 'Action'], rows, 'Versions') : h('p', null, 'No versions are on record.'),
        versions.length > SHOWN && h('p.dim', null, `Showing the newest ${SHOWN} of ${versions.length} versions.`));
    })();
    return [list, detail, h('div.actions', null, h('button', { type: 'button', click: close }, 'Close'))];
  });
}
