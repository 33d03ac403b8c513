// @ts-check
/**
 * Lays out a directed graph in columns, callers first (Sugiyama's method). Has no side effects.
 *
 * Boxes take the even columns. An edge takes a slot in every column that it crosses, so it never runs behind a box or a label.
 */

/** @typedef {{ from: string, to: string, fromY: number, toY: number }} Link the offsets are from the top of each box */
/** @typedef {{ column: number, height: number, y: number, index: number, left: Tie[], right: Tie[] }} Slot */
/** @typedef {{ other: Slot, own: number, its: number }} Tie a link to a slot in the next column, with its offset in both */

const [LABEL, BEND] = [104, 30];
const [MARGIN, BOX_GAP, LABEL_HEIGHT, LINE_HEIGHT, SWEEPS] = [8, 28, 46, 14, 8];
/** Limits of the search for an order: its starts, and the pairs of slots that one sweep of each start compares. */
const [STARTS_MAX, EFFORT] = [40, 100_000];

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
  // A service without callers stands right before its first upstream, so that its edges cross no more columns than they must.
  for (const id of ids.filter((one) => !called.has(one))) {
    const upstreams = (next.get(id) ?? []).filter((to) => to !== id).map((to) => columns.get(to) ?? 0);
    if (upstreams.length) columns.set(id, Math.min(...upstreams) - 2);
  }
  return columns;
}

/** The position of a tie's far end in the order of its column. @param {Tie} tie */
const farEnd = ({ other, its }) => other.index + its / other.height;

/** The number of crossings between the ties of a slot and those of a slot below it. @param {Tie[]} upper @param {Tie[]} lower */
function crossed(upper, lower) {
  let count = 0;
  for (const a of upper) for (const b of lower) if (farEnd(a) > farEnd(b)) count++;
  return count;
}

/** @param {Slot[][]} columns */
function crossings(columns) {
  let count = 0;
  for (const column of columns) {
    column.forEach(({ right }, i) => {
      // Edges that leave different versions of one service can cross too.
      for (const a of right) for (const b of right) if (a.own < b.own && farEnd(a) > farEnd(b)) count++;
      for (let below = i + 1; below < column.length; below++) count += crossed(right, column[below].right);
    });
  }
  return count;
}

/** @param {Slot[]} column @param {(slot: Slot) => number} key */
function sortBy(column, key) {
  const keys = new Map(column.map((slot) => [slot, key(slot)]));
  column.sort((a, b) => (keys.get(a) ?? 0) - (keys.get(b) ?? 0)).forEach((slot, i) => (slot.index = i));
}

/** Sorts a column by the mean position of its neighbours on one side, then swaps adjacent slots where that saves crossings there. @param {Slot[]} column @param {'left' | 'right'} side */
function follow(column, side) {
  const tied = column.filter((slot) => slot[side].length);
  const places = tied.map((slot) => slot.index);
  sortBy(tied, (slot) => slot[side].reduce((sum, tie) => sum + farEnd(tie), 0) / slot[side].length);
  for (let i = 1; i < tied.length; i++) {
    const [a, b] = [tied[i - 1], tied[i]];
    if (crossed(b[side], a[side]) < crossed(a[side], b[side])) [tied[i - 1], tied[i]] = [b, a];
  }
  // Slots without a neighbour on that side keep their places.
  tied.forEach((slot, i) => ((column[places[i]] = slot).index = places[i]));
}

/** Orders each column for the fewest crossings. Sweeps end in a local minimum, so they start again from shuffled orders, the same ones each time. @param {Slot[][]} columns */
function untangle(columns) {
  let seed = 1;
  const random = () => (seed = (seed * 48_271) % 2_147_483_647);
  const starts = Math.min(STARTS_MAX, Math.ceil(EFFORT / columns.reduce((sum, column) => sum + column.length ** 2, 1)));
  let best = { count: Infinity, order: columns };
  for (let start = 0; start < starts && best.count; start++) {
    for (const column of columns) sortBy(column, start ? random : () => 0);
    for (let sweep = 0; sweep < SWEEPS && best.count; sweep++) {
      if (sweep % 2) for (const column of [...columns].reverse()) follow(column, 'right');
      else for (const column of columns) follow(column, 'left');
      const count = crossings(columns);
      if (count < best.count) best = { count, order: columns.map((column) => [...column]) };
    }
  }
  best.order.forEach((column, i) => (columns[i] = column).reduce((y, slot) => (slot.y = y) + slot.height, 0));
}

/** Moves each slot towards its linked neighbours, and separates overlapping slots with minimal movement. Keeps their order. @param {Slot[]} column @param {(slot: Slot) => Tie[]} ties */
function settle(column, ties) {
  for (const slot of column) {
    const pulls = ties(slot).map(({ other, own, its }) => other.y + its - own);
    if (pulls.length) slot.y = pulls.reduce((a, b) => a + b) / pulls.length;
  }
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
    /** @type {Slot} */
    const made = { column, height, y: 0, index: 0, left: [], right: [] };
    (columns[column] ??= []).push(made);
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

  untangle(columns);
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
