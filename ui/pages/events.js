// @ts-check
/** A live list of user events. */

import { live } from '../api.js';
import { h, replace, table, trouble } from '../dom.js';

/** @param {string} base64 of UTF-8 */
const text = (base64) => new TextDecoder().decode(Uint8Array.from(atob(base64), (c) => c.charCodeAt(0)));

/** @param {import('../main.js').Context} context */
export function show({ signal }) {
  const body = h('div');
  live('event/list', {}, (found) => {
    const rows = [...found].reverse().map((/** @type {any} */ e) => [e.Name, text(e.Payload || ''), [e.NodeFilter, e.ServiceFilter, e.TagFilter].filter(Boolean).join(', ') || 'none', e.ID]);
    replace(body, rows.length ? table(['Event', 'Payload', 'Filters', 'ID'], rows, 'User events') : h('p.dim', null, 'No recent events. Fire one with ', h('code', null, 'consul event -name deploy v2'), '.'));
  }, (error) => replace(body, trouble(error)), signal);
  return { title: 'Events', node: h('div', null, h('h1', null, 'Events'), body) };
}
