// @ts-check
/** A searchable, sortable table that renders only the visible rows. */

import { h, input, put, quantity, replace, select } from './dom.js';

/** @typedef {import('./dom.js').Child} Child */
/** @typedef {{ title: string, width?: string }} Column columns without a width share the remaining space */

/** The height of a single-line row in pixels. Must match the style sheet. */
const ROW_HEIGHT = 44;
/** Extra pixels rendered above and below the viewport, so that the Tab key always finds the next row. */
const OVERSCAN = 240;

/**
 * @template T
 * @typedef {object} Rows a list that may be long
 * @property {string} name what the rows are, in the plural
 * @property {(item: T) => string} key
 * @property {Column[]} columns
 * @property {(item: T) => Child[]} row one cell for each column
 * @property {(item: T) => string} text the searchable text of an item
 * @property {Record<string, (item: T, value: string) => boolean>} [words] `name:value` in the search
 * @property {Record<string, [string, string][]>} [filters] values to choose from, by one of the words
 * @property {Record<string, (a: T, b: T) => number>} orders the sort orders; the first is the default
 * @property {Child} [empty] the message for an empty list
 */

/** @param {Column} column */
function columnHead({ title, width = '' }) {
  const cell = h('th', { scope: 'col' }, title);
  cell.style.width = width;
  return cell;
}

/**
 * Long text wraps, so rows differ in height. A row that was never rendered counts as one line.
 * @template T
 * @param {Rows<T>} rows
 */
function virtualTable({ name, columns, key, row }) {
  const body = h('tbody');
  const table = h('table.rows', { 'aria-label': name }, h('thead', null, h('tr', { 'aria-rowindex': 1 }, columns.map(columnHead))), body);
  const sheet = h('div', null, table);
  const view = h('div.view', { tabindex: '0', role: 'group', 'aria-label': name, hidden: true, scroll: draw }, sheet);
  /** @type {{ id: string, item: T, height: number }[]} */
  let slots = [];
  /** @type {Map<string, { item: T, node: HTMLElement }>} */
  let drawn = new Map();
  const heightOf = (/** @type {typeof slots} */ some) => some.reduce((sum, slot) => sum + slot.height, 0);

  /** The index of the row at a distance from the top. @param {number} y */
  function indexAt(y) {
    const index = slots.findIndex((slot) => (y -= slot.height) < 0);
    return index < 0 ? slots.length : index;
  }

  /** Renders a range of rows. Rows that remain keep their elements, and so their focus. @param {number} from @param {number} to */
  function fill(from, to) {
    const focus = /** @type {HTMLElement | null} */ (document.activeElement);
    const before = drawn;
    drawn = new Map(slots.slice(from, to).map(({ id, item }) => {
      const old = before.get(id);
      return [id, old && old.item === item ? old : { item, node: h('tr', null, row(item).map((cell) => h('td', null, cell || null))) }];
    }));
    for (const [id, old] of before) if (drawn.get(id) !== old) old.node.remove();
    for (const [i, { node }] of [...drawn.values()].entries()) {
      node.setAttribute('aria-rowindex', String(from + i + 2));
      if (body.children[i] !== node) body.insertBefore(node, body.children[i] ?? null);
    }
    if (focus !== document.activeElement && body.contains(focus)) focus?.focus({ preventScroll: true });
  }

  function draw() {
    const top = Math.max(0, Math.min(view.scrollTop, heightOf(slots) - ROW_HEIGHT));
    const wasAtEnd = top > 0 && top + view.clientHeight >= view.scrollHeight - 1;
    const from = indexAt(top - OVERSCAN);
    const to = from + Math.ceil((innerHeight + 2 * OVERSCAN) / ROW_HEIGHT);
    const above = slots.slice(from, indexAt(top));
    const assumed = heightOf(above);
    fill(from, to);
    sheet.style.padding = `${heightOf(slots.slice(0, from))}px 0 ${heightOf(slots.slice(to))}px`;
    const total = heightOf(slots);
    for (const slot of slots.slice(from, to)) slot.height = drawn.get(slot.id)?.node.getBoundingClientRect().height || slot.height;
    // Rows that turn out taller than estimated must not shift the visible content.
    const shift = wasAtEnd ? heightOf(slots) - total : heightOf(above) - assumed;
    if (Math.abs(shift) >= 1) view.scrollTop = top + shift;
  }

  addEventListener('resize', draw);
  return {
    view,
    /** @param {T[]} items */
    show(items) {
      const heights = new Map(slots.map((slot) => [slot.id, slot.height]));
      slots = items.map((item) => ({ id: key(item), item, height: heights.get(key(item)) ?? ROW_HEIGHT }));
      table.setAttribute('aria-rowcount', String(items.length + 1));
      view.hidden = !items.length;
      draw();
    },
    stop: () => removeEventListener('resize', draw),
  };
}

/**
 * A list with search and sorting, whose settings are stored in the URL.
 * @template T
 * @param {Rows<T>} rows
 */
export function list(rows) {
  /** @type {T[]} */
  let all = [];
  /** @type {T[]} */
  let shown = [];
  let loaded = false;
  let hidden = false;
  const query = new URLSearchParams(location.search);
  const count = h('output.count', { 'aria-live': 'polite' });
  const search = input('filter', query.get('filter') || '', {
    type: 'search', placeholder: `Search ${rows.name}`, 'aria-label': `Search ${rows.name}`, title: 'All terms must match. Use -term to exclude and field:value to filter by a field.',
  });
  const chosen = Object.entries(rows.filters || {}).map(([name, values]) =>
    select(name, [['', `Any ${name}`], ...values], query.get(name) || '', { 'aria-label': `Filter by ${name}` }));
  const orders = Object.keys(rows.orders);
  const order = select('sort', orders.map((name) => [name, `Sort by ${name.replace(' backwards', ' (reversed)')}`]), query.get('sort') || orders[0], { 'aria-label': 'Sort order' });
  const table = virtualTable(rows);
  const none = h('div.empty');

  function matches(/** @type {string} */ text) {
    const words = text.toLowerCase().split(/\s+/).filter(Boolean);
    return (/** @type {T} */ item) => words.every((word) => {
      const not = word.length > 1 && word.startsWith('-');
      const plain = not ? word.slice(1) : word;
      const colon = plain.indexOf(':');
      const special = colon > 0 ? rows.words?.[plain.slice(0, colon)] : undefined;
      return not !== (special ? special(item, plain.slice(colon + 1)) : rows.text(item).toLowerCase().includes(plain));
    });
  }

  function choose() {
    const next = new URLSearchParams(location.search);
    for (const field of [search, ...chosen, order]) {
      const usual = field === order ? orders[0] : '';
      if (field.value === usual) next.delete(field.name); else next.set(field.name, field.value);
    }
    const text = next.toString();
    history.replaceState(history.state, '', text ? `?${text}` : location.pathname);
    const fits = matches(search.value);
    const filters = chosen.filter((f) => f.value);
    shown = all.filter((item) => fits(item) && filters.every((f) => rows.words?.[f.name]?.(item, f.value) ?? true));
    shown.sort(rows.orders[order.value] ?? rows.orders[orders[0]]);
    count.textContent = shown.length === all.length ? quantity(all.length, rows.name) : `${shown.length} of ${quantity(all.length, rows.name)}`;
    if (hidden) put(count, ' (filtered by ACLs)');
    replace(none, loaded && !shown.length && (all.length ? `No ${rows.name} match your search.` : rows.empty ?? `No ${rows.name} found, or you lack permission to view them.`));
    table.show(shown);
  }

  function chooseAgain() {
    table.view.scrollTop = 0;
    choose();
  }
  search.addEventListener('input', chooseAgain);
  for (const field of [...chosen, order]) field.addEventListener('change', chooseAgain);
  const node = h('section.list', null, h('div.bar', null, search, chosen, order, count), none, table.view);
  return {
    node,
    /** @param {T[]} items @param {boolean} [filtered] whether ACLs hid some items */
    show(items, filtered = false) {
      [all, loaded, hidden] = [items, true, filtered];
      choose();
    },
    stop: table.stop,
  };
}
