// @ts-check
/**
 * Lays out a directed graph in columns, callers first (Sugiyama's method). Has no side effects.
 *
 * Boxes take the even columns. An edge takes a slot in every column that it crosses, so it never runs behind a box or a label.
 */

/** @typedef {{ from: string, to: string, fromY: number, toY: number }} Link the offsets are from the top of each box */
/** @typedef {{ column: number, height: number, y: number, left: Tie[], right: Tie[] }} Slot */
/** @typedef {{ other: Slot, own: number, its: number }} Tie a link to a slot in the next column, with its offset in both */

const [LABEL, BEND] = [104, 30];
const [MARGIN, BOX_GAP, LABEL_HEIGHT, LINE_HEIGHT, SWEEPS] = [8, 28, 46, 14, 8];

/**
 * Assigns each box its column, in depth-first order. Links that close a cycle point backwards.
 * @param {string[]} ids @param {Link[]} links
 */
function ranks(ids, links) {
  /** @type {Map<string, string[]>} */
  const next = new Map(ids.map((id) => [id, []]));
  for (const { from, to } of links) next.get(from)?.push(to);
  /** @type {Map<string, number>} */
  const columns = new Map();
  /** @type {string[]} */
  const sorted = [];
  const visit = (/** @type {string} */ id) => {
    if (columns.has(id)) return;
    columns.set(id, 0);
    next.get(id)?.forEach(visit);
    sorted.unshift(id);
  };
  const called = new Set(links.filter((link) => link.from !== link.to).map((link) => link.to));
  [...ids.filter((id) => !called.has(id)), ...ids].forEach(visit);
  const done = new Set();
  for (const id of sorted) {
    done.add(id);
    for (const to of next.get(id) ?? []) if (!done.has(to)) columns.set(to, Math.max(columns.get(to) ?? 0, (columns.get(id) ?? 0) + 2));
  }
  return columns;
}

/** Sorts a column by the position of each slot's linked neighbours, and separates overlapping slots with minimal movement. @param {Slot[]} column @param {(slot: Slot) => Tie[]} ties */
function settle(column, ties) {
  for (const slot of column) {
    const pulls = ties(slot).map(({ other, own, its }) => other.y + its - own);
    if (pulls.length) slot.y = pulls.reduce((a, b) => a + b) / pulls.length;
  }
  column.sort((a, b) => a.y + a.height / 2 - b.y - b.height / 2);
  /** Groups of vertically adjacent slots. @type {{ top: number, height: number, slots: Slot[] }[]} */
  const runs = [];
  for (const slot of column) {
    let run = { top: slot.y, height: slot.height, slots: [slot] };
    for (let last; (last = runs.at(-1)) && last.top + last.height > run.top; runs.pop()) {
      const slots = [...last.slots, ...run.slots];
      run = { top: (last.top * last.slots.length + (run.top - last.height) * run.slots.length) / slots.length, height: last.height + run.height, slots };
    }
    runs.push(run);
  }
  for (const { top, slots } of runs) slots.reduce((y, slot) => (slot.y = y) + slot.height, top);
}

/**
 * @param {{ id: string, width: number, height: number }[]} boxes @param {Link[]} links
 * @returns {{ width: number, height: number, boxes: { x: number, y: number, width: number }[], links: { points: number[][], label: number[] }[] }} in the order given; points run from source to destination
 */
export function layout(boxes, links) {
  const heights = new Map(boxes.map((box) => [box.id, box.height]));
  /** @type {Slot[][]} */
  const columns = [];
  const slot = (/** @type {number} */ column, /** @type {number} */ height) => {
    const last = (columns[column] ??= []).at(-1);
    /** @type {Slot} */
    const made = { column, height, y: last ? last.y + last.height : 0, left: [], right: [] };
    columns[column].push(made);
    return made;
  };
  const slots = new Map([...ranks([...heights.keys()], links)].map(([id, column]) => [id, slot(column, (heights.get(id) ?? 0) + BOX_GAP)]));
  const box = (/** @type {string} */ id) => /** @type {Slot} */ (slots.get(id));

  const paths = links.map((link) => {
    const ends = [{ slot: box(link.from), at: link.fromY }, { slot: box(link.to), at: link.toY }];
    const backwards = ends[0].slot.column > ends[1].slot.column;
    const [first, last] = backwards ? ends.reverse() : ends;
    const stops = [first, { slot: slot(first.slot.column + 1, LABEL_HEIGHT), at: LABEL_HEIGHT / 2 }];
    for (let column = first.slot.column + 2; column < last.slot.column; column++) stops.push({ slot: slot(column, LINE_HEIGHT), at: 0 });
    if (link.from !== link.to) stops.push(last);
    stops.reduce((a, b) => {
      a.slot.right.push({ other: b.slot, own: a.at, its: b.at });
      b.slot.left.push({ other: a.slot, own: b.at, its: a.at });
      return b;
    });
    return { stops, backwards, link };
  });

  for (let sweep = 0; sweep < SWEEPS; sweep++) {
    for (const column of columns) settle(column, (s) => s.left);
    for (const column of [...columns].reverse()) settle(column, (s) => s.right);
  }
  for (let sweep = 0; sweep < SWEEPS; sweep++) for (const column of columns) settle(column, (s) => [...s.left, ...s.right]);
  // Align slots with their right neighbours, so edges run straight into destinations and out of services without callers.
  for (const column of [...columns].reverse()) settle(column, (s) => (s.column % 2 || !s.left.length ? s.right : []));
  const all = columns.flat();
  const top = all.reduce((y, s) => Math.min(y, s.y), Infinity);
  for (const s of all) s.y = Math.round(s.y - top + MARGIN);

  // Each column is as wide as its widest box.
  /** @type {number[]} */
  const widths = columns.map((_, column) => (column % 2 ? LABEL : 0));
  for (const { id, width } of boxes) widths[box(id).column] = Math.max(widths[box(id).column], width);
  const left = (/** @type {number} */ column) => widths.slice(0, column).reduce((x, width) => x + width + BEND, MARGIN);
  const right = (/** @type {number} */ column) => left(column) + widths[column];

  return {
    width: right(columns.length - 1) + MARGIN,
    height: all.reduce((y, s) => Math.max(y, s.y + s.height), 0),
    boxes: boxes.map(({ id }) => ({ x: left(box(id).column), y: box(id).y, width: widths[box(id).column] })),
    links: paths.map(({ stops, backwards, link }) => {
      const points = stops.flatMap(({ slot: s, at }) => [[left(s.column), s.y + at], [right(s.column), s.y + at]]).slice(1, -1);
      const label = [points[1][0] + LABEL / 2, points[1][1]];
      // A self-loop turns around before its label.
      if (link.from === link.to) points.push([points[0][0], box(link.to).y + link.toY + 8]);
      return { points: backwards ? points.reverse() : points, label };
    }),
  };
}
