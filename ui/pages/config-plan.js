// @ts-check
/** Shows what a change of config entries would do. */

import { h, mark, quantity, table, trouble } from '../dom.js';
import { problemTable, severity } from '../entry-status.js';

/** @typedef {import('../entry-status.js').Problem} Problem */
/** @typedef {{ Target: string, Percent: number, Access: string }} Outcome */
/** @typedef {{ Entry: string, Position: number, Action: string, ModifyIndex: number, Fields: { Path: string, Before: unknown, After: unknown }[], Error: string }} EntryChange */
/** @typedef {{ Source: string, Destination: string, Request: string, Change: string, MayFailMeanwhile?: boolean, Before: Outcome[], After: Outcome[] }} CallChange */
/** @typedef {{ Changes: EntryChange[], NewProblems: Problem[], ResolvedProblems: Problem[], Calls: CallChange[], Truncated: boolean, FilteredByACLs: boolean }} Plan */

/** @type {Record<string, string>} */
const STATUSES = { allowed: 'passing', denied: 'critical', unknown: 'none' };
/** @type {Record<string, string>} */
const ACTIONS = { create: 'Creates', update: 'Updates', delete: 'Deletes', none: 'No changes to' };

/** @param {string} word a change or an access */
const statusOf = (word) => STATUSES[word] ?? 'warning';

/** @param {'del' | 'ins'} tag @param {unknown} json */
function value(tag, json) {
  if (json === null) return h('span.dim', null, 'not set');
  const hideKeys = (/** @type {string} */ _, /** @type {unknown} */ part) => (typeof part === 'string' && part.includes('PRIVATE KEY-----') ? '(hidden)' : part);
  return h(tag, null, JSON.stringify(json, hideKeys, 1).replace(/\n */g, ' '));
}

/** @param {EntryChange} change */
const entryChange = ({ Entry, Action, Fields, Error: refusal }) => [
  h('h3', null, `${ACTIONS[Action]} ${Entry}`),
  refusal && trouble(`The servers would refuse this change: ${refusal}`),
  Fields.length > 0 && table(['Field', 'Before', 'After'], Fields.map((f) => [h('code', null, f.Path), value('del', f.Before), value('ins', f.After)]), `Fields of ${Entry}`),
];

/** @param {Outcome[]} all */
const outcomes = (all) => (all.length
  ? all.map(({ Target, Percent, Access }) => h('div', null, Percent !== 100 && `${Percent} % to `, Target, ' · ', h(`span.${statusOf(Access)}`, null, Access)))
  : h('span.dim', null, 'no route'));

/** @param {CallChange[]} calls */
const callTable = (calls) => table(['Change', 'Call', 'Requests', 'Before', 'After'], calls.map((call) => [
  mark(statusOf(call.Change), call.Change),
  `${call.Source} → ${call.Destination}`,
  call.Request ? h('code', null, call.Request) : 'all',
  outcomes(call.Before),
  [outcomes(call.After), call.MayFailMeanwhile && h('div.dim', null, 'May be denied for a moment')],
]), 'Affected calls');

/** @param {Plan} plan */
function totals({ Calls, NewProblems, ResolvedProblems, Truncated, FilteredByACLs }) {
  const calm = FilteredByACLs ? 'none' : 'passing';
  const status = Calls.some((call) => call.Change === 'denied') ? 'critical' : 'warning';
  return h('p.totals', null,
    Calls.length || Truncated ? mark(status, `${Truncated ? 'More than ' : ''}${quantity(Calls.length, 'calls')} affected`) : mark(calm, 'No calls affected'),
    NewProblems.length ? mark(severity(NewProblems), quantity(NewProblems.length, 'new problems')) : mark(calm, 'No new problems'),
    ResolvedProblems.length > 0 && mark('passing', `${quantity(ResolvedProblems.length, 'problems')} resolved`));
}

/** @param {Plan} plan @returns {import('../dom.js').Child} */
export function showPlan(plan) {
  const { Changes, Calls, NewProblems, ResolvedProblems } = plan;
  // A rejected change has an empty list of effects, which must not look like a safe change.
  if (Changes.some((change) => change.Error)) return Changes.map(entryChange);
  return [
    totals(plan),
    plan.FilteredByACLs && h('p.notice', null, 'ACLs hide some entries or services from your token, so the change may have further effects.'),
    Changes.map(entryChange),
    NewProblems.length > 0 && [h('h3', null, 'New problems'), problemTable(NewProblems, 'New problems', { named: true })],
    ResolvedProblems.length > 0 && [h('h3', null, 'Resolved problems'), problemTable(ResolvedProblems, 'Resolved problems', { named: true, resolved: true })],
    Calls.length > 0 && [h('h3', null, 'Affected calls'), callTable(Calls)],
    plan.Truncated && h('p.notice', null, 'More calls change than are listed.'),
  ];
}
