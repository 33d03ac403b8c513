// @ts-check
/** DOM helpers and shared components. Strings are always inserted as text, never parsed as HTML. */

/** @typedef {Node | string | number | null | undefined | false} One */
/** @typedef {One | readonly Child[]} Child */

/**
 * @param {string} tag `name.class.class`
 * @param {Record<string, any> | null} [props] attributes; functions are listeners, `true` an attribute without a value
 * @param {...Child} children
 * @returns {HTMLElement}
 */
export function h(tag, props, ...children) {
  const [name, ...classes] = tag.split('.');
  const out = document.createElement(name);
  if (classes.length) out.className = classes.join(' ');
  return fill(out, props, children);
}

/**
 * @param {string} tag
 * @param {Record<string, any> | null} [props]
 * @param {...Child} children
 * @returns {SVGElement}
 */
export function svg(tag, props, ...children) {
  return fill(document.createElementNS('http://www.w3.org/2000/svg', tag), props, children);
}

/**
 * @template {Element} T
 * @param {T} out @param {Record<string, any> | null | undefined} props @param {Child[]} children
 * @returns {T}
 */
function fill(out, props, children) {
  for (const [key, value] of Object.entries(props || {})) {
    if (typeof value === 'function') out.addEventListener(key, value);
    else if (value === true) out.setAttribute(key, '');
    else if (value !== undefined && value !== null && value !== false) out.setAttribute(key, String(value));
  }
  put(out, ...children);
  return out;
}

/** @param {Element} into @param {...Child} children */
export function put(into, ...children) {
  for (const child of /** @type {One[]} */ (children.flat(9))) {
    if (child !== null && child !== undefined && child !== false) into.append(child instanceof Node ? child : String(child));
  }
}

/** @param {Element} into @param {...Child} children */
export function replace(into, ...children) {
  into.replaceChildren();
  put(into, ...children);
}

/** Marks a form as saved, so that leaving it does not prompt about unsaved input. @param {HTMLElement} note within the form @param {string} [text] */
export function saved(note, text = '✓ Saved.') {
  replace(note, h('p', null, text));
  note.dispatchEvent(new Event('saved', { bubbles: true }));
}

/** A count with its noun: "1 policy", "2 policies". @param {number} n @param {string} plural a regular plural, alone or in a phrase */
export const quantity = (n, plural) => `${n} ${n === 1 ? plural.replace(/(ie)?s\b/, (_, ie) => (ie ? 'y' : '')) : plural}`;

/** @param {string} status */
export const worse = (status) => ({ passing: 0, warning: 1 })[status] ?? 2;

/** Shows a health status as an icon and a word, so that it does not rely on colour. @param {string} status @param {string} [text] */
export function mark(status, text = status) {
  const sign = { passing: '✓', warning: '!', none: '–' }[status] ?? '✕';
  return h(`span.mark.${status}`, null, h('span', { 'aria-hidden': 'true' }, sign), h('span.word', null, text));
}

/** @param {string} text @param {string} [label] */
export function copy(text, label = 'Copy') {
  const sign = () => svg('svg', { width: 14, height: 14, viewBox: '0 0 14 14', 'aria-hidden': 'true' }, svg('path', { d: 'M4.5 4.5v-3h8v8h-3M1.5 4.5h8v8h-8z', fill: 'none', stroke: 'currentColor' }));
  const button = h('button.quiet', { type: 'button', 'aria-label': `${label} ${text.length > 40 ? '' : text}`.trim(), click: copied }, sign());
  async function copied() {
    // The clipboard API is unavailable over plain HTTP.
    const done = navigator.clipboard ? await navigator.clipboard.writeText(text).then(() => true, () => false) : selected(text);
    replace(button, done ? '✓' : mark('critical', 'not copied'));
    setTimeout(() => replace(button, sign()), 1500);
  }
  return button;
}

/** @param {string} text to copy without the clipboard API */
function selected(text) {
  const area = /** @type {HTMLTextAreaElement} */ (h('textarea', { 'aria-hidden': 'true' }));
  area.value = text;
  // Append to the open dialog, if any, because text outside a modal dialog cannot be selected.
  ([...document.querySelectorAll('dialog[open]')].at(-1) ?? document.body).append(area);
  area.select();
  const done = document.execCommand('copy');
  area.remove();
  return done;
}

/** Downloads `content` as a file. @param {string} name @param {BlobPart} content */
export function download(name, content) {
  // With any other MIME type, browsers append an extension to the name.
  const href = URL.createObjectURL(new Blob([content], { type: 'application/octet-stream' }));
  h('a', { href, download: name }).click();
  // Browsers read the blob asynchronously after the click.
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}

/** Shows a relative time, with the exact time on hover. @param {string | number} when */
export function time(when) {
  const date = new Date(when);
  const seconds = Math.round((date.getTime() - Date.now()) / 1000);
  /** @type {[number, Intl.RelativeTimeFormatUnit][]} */
  const steps = [[60, 'second'], [60, 'minute'], [24, 'hour'], [30, 'day'], [12, 'month'], [Infinity, 'year']];
  let value = seconds;
  for (const [size, unit] of steps) {
    if (Math.abs(value) < size) {
      const text = new Intl.RelativeTimeFormat('en', { numeric: 'auto' }).format(Math.round(value), unit);
      return h('time', { datetime: date.toISOString(), title: date.toLocaleString() }, text);
    }
    value /= size;
  }
  return h('time', null, date.toLocaleString());
}

/** @param {unknown} error */
export const trouble = (error) => h('p.trouble', { role: 'alert' }, error instanceof Error ? error.message : String(error));

// Ignore key auto-repeat, so that holding a key does not confirm the dialog that it opened.
document.addEventListener('keydown', (event) => {
  if (event.repeat && event.key === 'Enter' && event.target instanceof Element && event.target.closest('button, input')) event.preventDefault();
});

/**
 * The notice for an edit that conflicts with a concurrent change.
 * @param {string} what the changed object @param {string} now its current version
 * @param {string} force the label of the override button @param {() => Promise<unknown>} work
 * @param {() => void} take reloads the page with the stored version
 */
export function overtaken(what, now, force, work, take) {
  const note = h('div');
  return h('div.trouble', { role: 'alert' }, h('p', null, `Conflict: ${what} was modified after you opened it, so your change was not applied. Current version:`), h('pre', { tabindex: '0' }, now), note,
    h('div.actions', null, h('button.danger', { type: 'button', click: guarded(note, work) }, force), h('button', { type: 'button', click: take }, 'Discard my changes')));
}

/** Returns an event listener that runs `work` and shows any error in `note`. @param {Element} note @param {() => Promise<unknown>} work */
export const guarded = (note, work) => () => work().catch((error) => replace(note, trouble(error)));

/**
 * Opens a modal dialog.
 * @param {string} title
 * @param {(close: () => void) => Child[]} content
 */
export function dialog(title, content) {
  const before = /** @type {HTMLElement | null} */ (document.activeElement);
  // A confirmation may open above another dialog.
  const id = `dialog-title-${document.querySelectorAll('dialog').length}`;
  const box = /** @type {HTMLDialogElement} */ (h('dialog', { 'aria-labelledby': id }));
  const close = () => box.close();
  box.addEventListener('close', () => (box.remove(), before?.focus()));
  put(box, h('h2', { id }, title), ...content(close));
  document.body.append(box);
  box.showModal();
  return box;
}

/**
 * Asks for confirmation before an irreversible action.
 * @param {string} title @param {string} text @param {string} action @param {() => Promise<unknown>} work
 */
export function confirmed(title, text, action, work) {
  dialog(title, (close) => {
    const note = h('div');
    const go = h('button.danger', { type: 'button', click: run }, action);
    async function run() {
      go.setAttribute('disabled', '');
      try {
        await work();
        close();
      } catch (error) {
        go.removeAttribute('disabled');
        replace(note, trouble(error));
      }
    }
    return [h('p', null, text), note, h('div.actions', null, go, h('button', { type: 'button', autofocus: true, click: close }, 'Cancel'))];
  });
}

/**
 * A labelled form field.
 * @param {string} label @param {HTMLElement} input @param {string} [hint]
 */
export const field = (label, input, hint) =>
  h('label.field', null, h('span', null, label), input, hint && h('small', null, hint));

/** @param {string} name @param {string} [value] @param {Record<string, any>} [more] */
export const input = (name, value = '', more = {}) =>
  /** @type {HTMLInputElement} */ (h('input', { name, value, autocomplete: 'off', spellcheck: 'false', ...more }));

/** @param {string} name @param {[string, string][]} options @param {string} [chosen] @param {Record<string, any>} [more] */
export const select = (name, options, chosen, more = {}) =>
  /** @type {HTMLSelectElement} */ (
    h('select', { name, ...more }, options.map(([value, text]) => h('option', { value, selected: value === chosen }, text)))
  );

/** @param {Record<string, Child>} facts labels and values; empty values are omitted */
export const facts = (facts) =>
  h('dl.facts', null, Object.entries(facts).flatMap(([name, value]) => (value === '' || value === null || value === undefined || value === false ? [] : [h('dt', null, name), h('dd', null, value)])));

/** @param {string[]} heads @param {Child[][]} rows @param {string} caption */
export const table = (heads, rows, caption) =>
  h('div.scroll', { tabindex: '0', role: 'region', 'aria-label': caption },
    h('table', null, h('caption.hidden', null, caption), h('thead', null, h('tr', null, heads.map((head) => h('th', { scope: 'col' }, head)))),
      h('tbody', null, rows.map((row) => h('tr', null, row.map((cell, i) => h('td', { 'data-label': heads[i] }, cell === '' ? null : cell)))))));

/** A page's title with its actions. @param {string} title @param {...Child} actions */
export const heading = (title, ...actions) => h('div.heading', null, h('h1', null, title), h('div.actions', null, actions));

/** The maximum numbers of tags and characters in a table cell. */
const [TAGS_MAX, TAGS_LENGTH_MAX] = [4, 24];

/** Shows the first few tags on one line, followed by the number of remaining tags. @param {string[]} all @param {string} address of the page that shows them all */
export function tagLine(all, address) {
  const shown = all.slice(0, TAGS_MAX);
  while (shown.length > 1 && shown.join('').length > TAGS_LENGTH_MAX) shown.pop();
  const others = all.slice(shown.length);
  return all.length > 0 && h('div.tag-line', null, shown.map((tag) => h('span.tag', { title: tag }, tag)),
    others.length > 0 && h('a', { href: address, title: others.join('\n') }, `+${others.length} more`));
}
