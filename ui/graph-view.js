// @ts-check
/** Draws the service graph: services are HTML boxes with links, over one SVG with the edges. */

import { service } from './address.js';
import { h, mark, quantity, svg, table } from './dom.js';
import { layout } from './graph-layout.js';
import { active, failures, severity } from './graph-model.js';
import { rate, shown } from './metrics.js';
import { health } from './pages/services.js';

/** @typedef {import('./graph-model.js').Node} Node */
/** @typedef {import('./graph-model.js').Edge} Edge */

/** Heights of a box's header, of each extra line of its name and of each version row, as in the style sheet. */
const [HEAD, LINE, ROW] = [52, 20, 36];
/** Widths of the narrowest box, of its padding, and of an icon with its gap. */
const [BOX_MIN, PADDING, ICON] = [136, 18, 19];

/** The label and SVG path of each icon, on a 14 by 14 grid. @type {Record<string, [string, string]>} */
const ICONS = {
  strict: ['strict mTLS', 'M2.5 6.5h9v6h-9zM4.5 6.5v-2.5a2.5 2.5 0 0 1 5 0v2.5M7 8.5v2'],
  permissive: ['permissive mTLS', 'M1 6.5h8v6h-8zM7 6.5v-2.5a2.75 2.75 0 0 1 5.5 0v1.5'],
  fault: ['fault injection', 'M8 1L2.5 8h4l-.5 5l5.5-7h-4z'],
  split: ['traffic split', 'M1 7h4l4-4h4M5 7l4 4h4M11 1l2 2l-2 2M11 9l2 2l-2 2'],
  mirror: ['mirror', 'M4.5 4.5v-3h8v8h-3M1.5 4.5h8v8h-8z'],
};

/** @param {string} kind @param {string[]} [details] */
function icon(kind, details = []) {
  const [name, d] = ICONS[kind];
  const text = details.length ? `${name}: ${details.join('; ')}` : name;
  return svg('svg', { class: `icon ${kind}`, width: 14, height: 14, viewBox: '0 0 14 14', role: 'img', 'aria-label': text }, svg('title', null, text), svg('path', { d }));
}

/** @param {import('./graph-model.js').Place} place */
export const where = (place) => [place.external && 'outside the mesh', place.peer && `peer ${place.peer}`, place.dc, place.partition, place.namespace].filter(Boolean).join(' / ');
/** Wraps a service name into lines, breaking after a separator where possible. @param {Node} node */
const nameLines = ({ name }) => name.match(/.{1,22}(?:$|[-_. ])|.{22}/gsu) ?? [name];
/** @param {Node} node */
const headHeight = (node) => HEAD + (nameLines(node).length - 1) * LINE;
/** The version rows of a box. A single version is shown in the header instead. @param {Node} node */
const rows = (node) => (node.versions.length > 1 ? node.versions : []);
/** @param {Node} node @param {string} version */
function port(node, version) {
  const row = rows(node).findIndex((v) => v.name === version);
  return row < 0 ? headHeight(node) / 2 : headHeight(node) + (row + 0.5) * ROW;
}
/** @param {Node} node @param {string} version */
const title = (node, version) => [node.name, version, where(node.place) && `(${where(node.place)})`].filter(Boolean).join(' ');
/** @param {number} share */
const percent = (share) => `${(share * 100).toFixed(share < 0.1 ? 1 : 0)} %`;

/** Describes an edge's configured policy. @param {Edge} e */
const policy = (e) => [e.denied && 'denied', e.weight !== undefined && `${e.weight} % split`, e.mirror !== undefined && `${e.mirror} % mirrored`, e.fault && `fault: ${e.fault}`].filter(Boolean);
/** @param {Edge} e */
const traffic = ({ traffic: t }) => (t ? [shown(t), t.refused ? `${percent(t.refused)} 4xx` : ''].filter(Boolean).join(' · ') : '');

const ruler = /** @type {HTMLCanvasElement} */ (h('canvas')).getContext('2d');

/** @param {string} text @param {string} font its weight and size, as in the style sheet */
function textWidth(text, font) {
  if (!ruler) return text.length * 14;
  ruler.font = `${font} system-ui, sans-serif`;
  // Add a margin, because text shrinks slightly less than its box when the graph is zoomed out.
  return Math.ceil(ruler.measureText(text).width * 1.06);
}

/** The width at which no text of a box is cut off. @param {Node} node */
const boxWidth = (node) => Math.max(
  BOX_MIN,
  ...nameLines(node).map((text) => PADDING + ICON + textWidth(text, '600 14px')),
  PADDING + ICON * (Object.keys(node.marks).length + 1) + textWidth(subtitle(node), '12px'),
  ...rows(node).map((version) => PADDING + ICON + textWidth(`${version.name} 9999/s`, '13px')));

/** @param {Node} node */
function subtitle({ place, service: found, versions, traffic: t }) {
  const kind = found?.Kind?.replace('-', ' ').replace('api', 'API');
  return where(place) || kind || (versions.length === 1 ? versions[0].name : t?.rate ? rate(t.rate) : '');
}

/** @param {Node} node @param {{ x: number, y: number, width: number }} at */
function box(node, { x, y, width }) {
  const { service: found, marks } = node;
  const status = found ? health(found) : 'none';
  const state = found ? `${found.Passing} of ${quantity(found.Instances, 'instances')} passing` : 'no instances known here';
  const wrapped = nameLines(node).map((text, i) => [i > 0 && h('br'), text]);
  const out = h(`div.node.${status}`, { 'data-node': node.id, role: 'group', 'aria-label': title(node, '') },
    h('div.head', null,
      h('div', { title: `${title(node, '')}: ${state}` }, mark(status, state), node.place.external ? h('span', null, wrapped) : service(node.name, node.place, wrapped)),
      h('div', null, h('small', null, subtitle(node)),
        Object.entries(marks).map(([name, details]) => icon(name, details)), node.mtls && icon(node.mtls))),
    rows(node).map(({ name, count, traffic: t }) => {
      const passing = count ? `${count.Passing} of ${quantity(count.Instances, 'instances')} passing` : 'no instances known here';
      return h('div.version', { 'data-version': name, title: [name, passing, t && shown(t)].filter(Boolean).join(' · ') },
        mark(count ? health(count) : 'none', passing), h('span', null, name), t?.rate ? h(`small.${severity(t)}`, null, rate(t.rate)) : null);
    }));
  Object.assign(out.style, { left: `${x}px`, top: `${y}px`, width: `${width}px` });
  return out;
}

/** @param {Edge} e @param {string} name @param {{ points: number[][], label: number[] }} path */
function line(e, name, { points, label: [x, y] }) {
  const [[beforeX], [endX, endY]] = points.slice(-2);
  const head = Math.sign(endX - beforeX) * 8;
  const curves = [...points.slice(1, -1), [endX - head, endY]].map(([toX, toY], i) => {
    const [fromX, fromY] = points[i];
    return `C${(fromX + toX) / 2} ${fromY} ${(fromX + toX) / 2} ${toY} ${toX} ${toY}`;
  });
  const d = `M${points[0].join(' ')}${curves.join('')}`;
  const t = e.traffic;
  const slow = t?.slow === undefined ? '' : t.slow < 1000 ? ` · ${Math.round(t.slow)} ms` : ` · ${(t.slow / 1000).toFixed(1)} s`;
  const above = t?.rate ? `${rate(t.rate)}${slow}` : active(t) && shown({ bytes: t?.bytes });
  const failing = failures(t) ? `${percent(failures(t))} errors` : t?.refused ? `${percent(t.refused)} 4xx` : '';
  const below = e.denied ? '✕ denied' : failing || (e.mirror !== undefined ? `${e.mirror} % mirrored` : e.weight !== undefined ? `${e.weight} % split` : e.fault && 'fault');
  const classes = ['edge', e.denied ? 'critical denied' : severity(t), e.mirror !== undefined && 'mirrored'].filter(Boolean).join(' ');
  return svg('g', { class: classes, 'data-from': e.from, 'data-to': e.to },
    svg('title', null, [name, traffic(e), ...policy(e)].filter(Boolean).join('\n')),
    svg('path', { d, 'stroke-width': Math.min(4, 1.5 + Math.log10(1 + (t?.rate ?? 0)) / 2).toFixed(1) }),
    svg('path', { class: 'arrow', d: `M${endX} ${endY}l${-head} -5v10z` }),
    svg('path', { class: 'target', d }),
    above && svg('text', { class: 'rate', x, y: y - 6 }, above),
    below && svg('text', { class: e.denied || failing ? 'failing' : 'policy', x, y: y + 15 }, below));
}

/** @typedef {{ title: string, ends: import('./graph-model.js').Ends }} Subject an edge or a service whose traffic is charted */

/**
 * @param {{ nodes: Node[], edges: Edge[] }} graph @param {number} available width in pixels
 * @param {(subject: Subject) => void} [choose] called for the edge or service that the user picks
 * @returns {{ picture: HTMLElement, rows: HTMLElement }} the graph, and the same edges as a table
 */
export function draw({ nodes, edges }, available, choose) {
  const byId = new Map(nodes.map((node) => [node.id, node]));
  const ends = edges.map((e) => /** @type {Node[]} */ ([byId.get(e.from), byId.get(e.to)]));
  const names = edges.map((e, i) => [title(ends[i][0], e.fromVersion), title(ends[i][1], e.toVersion)]);
  const { width, height, boxes, links } = layout(
    nodes.map((node) => ({ id: node.id, width: boxWidth(node), height: headHeight(node) + rows(node).length * ROW })),
    edges.map((e, i) => ({ from: e.from, to: e.to, fromY: port(ends[i][0], e.fromVersion), toY: port(ends[i][1], e.toVersion) })));
  const lines = edges.map((e, i) => line(e, names[i].join(' → '), links[i]));
  /** Fades the edges that do not touch the hovered or focused service. @param {Event} event */
  const highlight = ({ type, target }) => {
    const id = ['pointerover', 'focusin'].includes(type) && target instanceof Element && target.closest('.node')?.getAttribute('data-node');
    lines.forEach((g, i) => g.classList.toggle('faded', Boolean(id) && edges[i].from !== id && edges[i].to !== id));
  };
  // Order the boxes so that the Tab key visits services column by column.
  const order = nodes.map((_, i) => i).sort((a, b) => boxes[a].x - boxes[b].x || boxes[a].y - boxes[b].y);
  const chooseEdge = (/** @type {number} */ i) => () => choose?.({ title: names[i].join(' → '), ends: edges[i] });
  lines.forEach((g, i) => g.addEventListener('click', chooseEdge(i)));
  /** A gateway has no callers in the mesh, so its chart shows what it sends. @param {Event} event */
  const chooseNode = ({ target }) => {
    const node = target instanceof Element && byId.get(target.closest('.node')?.getAttribute('data-node') ?? '');
    if (!node) return;
    const isCalled = edges.some((e) => e.to === node.id);
    choose?.({ title: `${isCalled ? 'To' : 'From'} ${title(node, '')}`, ends: isCalled ? { to: node.id } : { from: node.id } });
  };
  const tabbed = (/** @type {KeyboardEvent} */ event) => event.key === 'Tab' && chooseNode(event);
  const picture = h(choose ? 'div.stage.charted' : 'div.stage', { pointerover: highlight, pointerleave: highlight, focusin: highlight, focusout: highlight, click: chooseNode, keyup: tabbed },
    svg('svg', { width, height, role: 'img', 'aria-label': `${quantity(edges.length, 'edges')}, also listed in the table below` }, lines),
    order.map((i) => box(nodes[i], boxes[i])));
  // Limit zooming out, so that text stays readable. A graph that is still too wide scrolls.
  Object.assign(picture.style, { width: `${width}px`, zoom: String(Math.min(1, Math.max(0.75, available / width))) });
  const chart = (/** @type {number} */ i) => (choose ? [h('button', { type: 'button', 'aria-label': `Chart of ${names[i].join(' to ')}`, click: chooseEdge(i) }, 'Chart')] : []);
  const heads = ['Source', 'Destination', 'Traffic', 'Policy', ...(choose ? ['Last minutes'] : [])];
  return { picture, rows: table(heads, edges.map((e, i) => [...names[i], traffic(e), policy(e).join(' · '), ...chart(i)]), 'Edges of the graph') };
}

export function legend() {
  const sample = (/** @type {string} */ classes) =>
    svg('svg', { width: 24, height: 14, 'aria-hidden': 'true' }, svg('g', { class: `edge ${classes}` }, svg('path', { d: 'M0 7h24', 'stroke-width': 2 })));
  const lines = { passing: 'healthy', warning: 'errors ≥ 0.1 % or 4xx ≥ 10 %', critical: 'errors ≥ 10 % or 4xx ≥ 20 %', none: 'no traffic measured', 'critical denied': 'denied', 'none mirrored': 'mirrored' };
  return h('div.legend', { role: 'group', 'aria-label': 'Legend' },
    h('ul', null, Object.entries(lines).map(([classes, text]) => h('li', null, sample(classes), text))),
    h('ul', null, Object.entries(ICONS).map(([kind, [name]]) => h('li', null, h('span', { 'aria-hidden': 'true' }, icon(kind)), name)), h('li', null, 'Edges show requests per second and p99 latency. Errors are 5xx and 403 responses')));
}
