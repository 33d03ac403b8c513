// @ts-check
/** A code editor as a form field. CodeMirror is loaded on first use. */

import { h } from './dom.js';

/**
 * @typedef {object} Options
 * @property {string} label
 * @property {string} text
 * @property {boolean} [readOnly]
 * @property {string} [format] a fixed format that the user cannot change
 * @property {(text: string) => string} [formatOf] decides the format instead of the user
 * @property {() => string} [name] a name whose extension suggests the format
 */

/**
 * Creates an editor backed by a textarea that emits `input`, like any form field. `refresh` re-detects the text's format.
 * @param {Options} options @param {AbortSignal} signal destroys the editor
 * @returns {Promise<{ node: HTMLElement, area: HTMLTextAreaElement, refresh: () => void }>}
 */
export async function editor(options, signal) {
  const area = /** @type {HTMLTextAreaElement} */ (h('textarea', { rows: 18, spellcheck: 'false', readonly: options.readOnly, 'aria-label': options.label }));
  area.defaultValue = options.text;
  const view = await import('./editor-view.js').catch(() => null);
  signal.throwIfAborted();
  if (view) return { area, ...view.mount(area, options, signal) };
  return { area, node: h('div', null, area, h('p.dim', null, 'The editor failed to load. Reload the page for highlighting and syntax checks.')), refresh: () => {} };
}
