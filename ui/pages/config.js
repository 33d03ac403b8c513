// @ts-check
/** The list of config entries, and an entry's page with its status and problems. */

import { encode, go, link } from '../address.js';
import { live, may } from '../api.js';
import { facts, h, heading, mark, quantity, replace, table, trouble } from '../dom.js';
import { editor } from '../editor.js';
import { KINDS, addressOf, apiPath, inScope, label, load, nameOf, resourceOf, toText, usualNamespace } from '../entries.js';
import { caveat, checker, conditionsOf, fails, problemTable, severity } from '../entry-status.js';
import { list } from '../list.js';
import { crumbs, edit, remove } from './config-editor.js';
import { GATEWAYS, followGateway, routeRules } from './gateway.js';
import { renew } from './service.js';
import { any, linked, steady } from './services.js';

/** @typedef {import('../entries.js').Entry} Entry */
/** @typedef {import('../entries.js').Reference} Reference */
/** @typedef {import('../entry-status.js').Checked} Checked */
/** @typedef {import('../entry-status.js').Problem} Problem */
/** @typedef {{ id: string, kind: string, name: string, address: string, status: string, messages: string[], summary: string }} Row */

const STATUSES = ['critical', 'warning', 'none', 'passing'];
const COUNTED = ['Listeners', 'Routes', 'Rules', 'Splits', 'Subsets', 'Sources', 'Services', 'Members'];

/** @param {Entry} entry */
function summary(entry) {
  const counts = COUNTED.filter((field) => entry[field]).map((field) => quantity(Object.keys(entry[field]).length, field.toLowerCase()));
  const protocol = entry.Protocol || entry.Config?.protocol;
  return [protocol && `protocol ${protocol}`, ...counts].filter(Boolean).join(' · ');
}

/** @param {Entry} entry @param {Problem[] | undefined} problems `undefined` if they are unknown @returns {Row} */
function toRow(entry, problems) {
  const failed = conditionsOf(entry).filter(fails);
  return {
    id: label(entry),
    kind: entry.Kind,
    name: entry.Namespace === '*' ? '*/*' : nameOf(entry),
    address: addressOf(entry),
    status: problems?.length ? severity(problems) : failed.length ? 'critical' : problems ? 'passing' : 'none',
    messages: (problems?.length ? problems : failed).map((one) => one.Message),
    summary: summary(entry),
  };
}

/** @param {Row} a @param {Row} b */
const byKind = (a, b) => (a.id < b.id ? -1 : 1);

/** @returns {ReturnType<typeof list<Row>>} */
const entryList = () => list({
  name: 'entries',
  key: (row) => row.id,
  text: (row) => [row.id, ...row.messages].join(' '),
  columns: [{ title: 'Status', width: '9rem' }, { title: 'Kind', width: '13rem' }, { title: 'Name' }, { title: 'Details', width: '40%' }],
  row: ({ status, messages, kind, name, address, summary }) => [
    mark(status, messages.length ? quantity(messages.length, 'problems') : status === 'none' ? 'unknown' : 'ok'),
    kind,
    h('strong', null, h('a', { href: address }, name)),
    messages[0] ?? h('span.dim', null, summary),
  ],
  words: { kind: any((row, value) => row.kind === value), status: (row, value) => (value === 'ok' ? row.status === 'passing' : row.status !== 'passing') },
  filters: linked({ kind: Object.keys(KINDS).sort().map((kind) => [kind, kind]), status: [['problems', 'problems'], ['ok', 'ok']] }),
  orders: {
    status: (a, b) => STATUSES.indexOf(a.status) - STATUSES.indexOf(b.status) || byKind(a, b),
    kind: byKind,
    name: (a, b) => a.name.localeCompare(b.name) || byKind(a, b),
  },
});

/** @param {AbortSignal} signal */
function all(signal) {
  const note = h('div');
  const rows = entryList();
  const same = steady((/** @type {Row} */ row) => row.id);
  /** @type {{ entries: Entry[], filtered: boolean } | undefined} */
  let listed;
  /** @type {Checked} */
  let checked = {};
  function draw() {
    if (!listed) return;
    /** @type {Map<string, Problem[]>} */
    const byEntry = new Map(listed.entries.map((entry) => [label(entry), []]));
    /** @type {Problem[]} */
    const others = [];
    for (const problem of checked.Problems ?? []) (byEntry.get(problem.Entry.toLowerCase()) ?? others).push(problem);
    renew(note, caveat(checked), others.length > 0 && h('details', null,
      h('summary', null, `${quantity(others.length, 'problems')} elsewhere in this partition`), problemTable(others, 'Other problems', { named: true })));
    rows.show(same(listed.entries.map((entry) => toRow(entry, checked.Problems && byEntry.get(label(entry))))), listed.filtered);
  }
  const check = checker((found) => ((checked = found), draw()), signal);
  live('config/', { ns: '*' }, (/** @type {Entry[]} */ found, filtered) => {
    listed = { entries: found.filter((entry) => entry.Kind !== 'bound-api-gateway' && inScope(entry)), filtered };
    draw();
    check();
  }, (error) => replace(note, trouble(error)), signal);
  return { title: 'Config Entries', node: h('div', null, heading('Config Entries', link('config-entries/create', 'Create entry')), note, rows.node), stop: rows.stop };
}

/** @param {Reference} reference @param {Checked} checked @param {boolean} failing whether a condition of its status fails */
function problemsOf(reference, checked, failing) {
  const own = checked.Problems?.filter((problem) => problem.Entry.toLowerCase() === label(reference));
  return [caveat(checked), own && (own.length ? problemTable(own, 'Problems') : h('p', null, failing ? mark('critical', 'See the status below') : mark('passing', 'No problems found')))];
}

/** @param {Entry} entry */
function conditions(entry) {
  const rows = conditionsOf(entry).map((condition) => {
    const { Type, Status, Reason, Message, Resource } = condition;
    const address = addressOf({ Kind: 'api-gateway', Name: Resource?.Name, Namespace: Resource?.Namespace || entry.Namespace });
    const subject = Resource?.Name && h('a', { href: address }, Resource.Name, Resource.SectionName && ` / ${Resource.SectionName}`);
    return [mark(fails(condition) ? 'critical' : 'passing', `${Type}: ${Status}`), subject, Reason, Message];
  });
  return rows.length > 0 && [h('h2', null, 'Status'), table(['Condition', 'Gateway / listener', 'Reason', 'Message'], rows, 'Status')];
}

/** Returns a function that shows the entry's current text. @param {Reference} reference @param {Element} into @param {AbortSignal} signal */
function definition(reference, into, signal) {
  let previous = new AbortController();
  return async () => {
    previous.abort();
    previous = new AbortController();
    const own = AbortSignal.any([signal, previous.signal]);
    try {
      // Load the entry again, because 64-bit numbers are rounded in the blocking query's copy.
      const entry = await load(reference, { ns: reference.Namespace ?? '' });
      if (!entry) return;
      const text = toText(entry.Kind === 'inline-certificate' ? { ...entry, PrivateKey: '(hidden)' } : entry);
      replace(into, (await editor({ label: 'Definition', text, format: 'JSON', readOnly: true }, own)).node);
    } catch (error) {
      if (!own.aborted) replace(into, trouble(error));
    }
  };
}

/** @param {Reference} reference @param {AbortSignal} signal */
async function one(reference, signal) {
  const [resource, segment] = resourceOf(reference);
  // `may` checks only the selected namespace. For an entry in another namespace, leave authorization to the servers.
  const can = reference.Namespace !== usualNamespace(reference.Kind) || (await may(resource, 'write', segment));
  const actions = can
    ? [h('a', { href: addressOf(reference, '/edit') }, 'Edit'), h('a.danger', { href: addressOf(reference, '/delete') }, 'Delete')]
    : h('span.dim', null, `Editing requires ${resource}${segment && ` "${segment}"`} = "write".`);
  const about = h('div');
  const problems = h('div', null, h('p.dim', null, 'Checking…'));
  const routing = h('div');
  const status = h('div');
  const text = h('div');
  const body = h('div', null, about, h('h2', null, 'Problems'), problems, routing, status, h('h2', null, 'Definition'), text);
  let failing = false;
  const check = checker((checked) => renew(problems, problemsOf(reference, checked, failing)), signal);
  const showText = definition(reference, text, signal);
  live(apiPath(reference), { ns: reference.Namespace }, (/** @type {Entry} */ entry) => {
    renew(about, facts({ Kind: entry.Kind, Namespace: reference.Namespace !== 'default' && reference.Namespace, 'Managed by': entry.Meta?.['external-source'], 'Modify index': entry.ModifyIndex }));
    renew(status, conditions(entry), entry.Kind.endsWith('-route') && [h('h2', null, 'Rules'), routeRules(entry)]);
    failing = conditionsOf(entry).some(fails);
    check();
    showText();
  }, (error) => replace(body, trouble(error)), signal);
  if (GATEWAYS.includes(reference.Kind)) followGateway(reference, (content) => renew(routing, content), signal);
  return { title: `${reference.Kind}/${nameOf(reference)}`, node: h('div', null, crumbs(reference.Kind), heading(nameOf(reference), actions), body) };
}

/** @param {import('../main.js').Context} context */
export function show(context) {
  const [Kind, Name, page] = context.rest;
  if (!Kind) return all(context.signal);
  if (Kind === 'create') return edit(null, context);
  if (!Name) {
    go(`config-entries?kind=${encode(Kind)}`, true);
    return { title: Kind, node: h('div') };
  }
  if (!Object.hasOwn(KINDS, Kind)) throw new Error(`Unknown kind of config entry: ${Kind}`);
  const reference = { Kind, Name, Namespace: new URLSearchParams(location.search).get('ns') || usualNamespace(Kind) };
  if (page === 'edit') return edit(reference, context);
  return page === 'delete' ? remove(reference, context) : one(reference, context.signal);
}
