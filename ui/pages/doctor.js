// @ts-check
/** The findings of `praetor doctor`, at the top of the overview. */

import { encode, href } from '../address.js';
import { read } from '../api.js';
import { facts, h, mark, quantity } from '../dom.js';
import { renew } from './service.js';

/** @typedef {{ Node: string, Partition: string, Evidence: string, Seconds: number }} Occurrence */
/** @typedef {{ Kind: string, Severity: string, Datacenter: string, Summary: string, Count: number, Occurrences: Occurrence[], Affects: string, NextStep: string }} Finding */
/** @typedef {{ Datacenter: string, Subject: string, Reason: string }} Unknown */
/** @typedef {{ Status: string, Findings: Finding[], Unknown: Unknown[], Datacenters: { Name: string }[] }} Report */

/** Milliseconds between two examinations, and until one counts as unanswered. The agent takes up to 8 s. */
const [INTERVAL, TIMEOUT] = [15_000, 20_000];
/** The number of findings that start expanded. */
const EXPANDED = 3;

/** Shows the parts of a text between backticks as code. @param {string} text */
const withCode = (text) => text.split(/`([^`]*)`/).map((part, i) => (i % 2 ? h('code', null, part) : part));

/** @param {number} seconds */
const duration = (seconds) => (seconds < 120 ? `${seconds} s` : seconds < 7200 ? `${Math.round(seconds / 60)} min` : `${Math.round(seconds / 3600)} h`);

/** @param {Occurrence} occurrence @param {string} dc */
function place({ Node, Partition, Evidence, Seconds }, dc) {
  const address = href(`nodes/${encode(Node)}`, { dc, partition: Partition === 'default' ? '' : Partition, namespace: '' });
  return h('li', null, Node && [h('a', { href: address }, Node), ': '], withCode(Evidence), Seconds > 0 && h('span.dim', null, ` (for ${duration(Seconds)})`));
}

/** @param {Finding} one @param {number} position */
function finding({ Kind, Severity, Datacenter, Summary, Count, Occurrences, Affects, NextStep }, position) {
  const status = Severity === 'notice' ? 'none' : Severity;
  const expanded = status !== 'none' && position < EXPANDED;
  const more = Count - Occurrences.length;
  return h('details.card', { 'data-key': `${Datacenter}/${Kind}`, 'data-status': status, 'data-fails': expanded && 'yes', open: expanded },
    h('summary', null, mark(status, Severity), h('strong', null, withCode(Summary)), ' ', h('span.dim', null, Datacenter)),
    h('ul', null, Occurrences.map((one) => place(one, Datacenter)), more > 0 && h('li.dim', null, `and ${more} more`)),
    facts({ Affects: Affects && withCode(Affects), 'Next step': NextStep && withCode(NextStep) }));
}

/** @param {Unknown[]} all @param {boolean} open */
const unexamined = (all, open) => h('details.card', { 'data-key': 'unknown', open },
  h('summary', null, mark('none', 'unknown'), `${quantity(all.length, 'things')} could not be examined`),
  h('ul', null, all.map(({ Datacenter, Subject, Reason }) => h('li', null, Subject, Datacenter && ` (${Datacenter})`, ': ', withCode(Reason)))));

/** @param {Report} report */
function content({ Status, Findings, Unknown, Datacenters }) {
  // The status is `passing` in spite of notices, which include faults that have only just begun.
  const isHealthy = Status === 'passing' && !Findings.length && !Unknown.length;
  return [
    isHealthy && h('p', null, mark('passing', `No faults found in ${Datacenters.map((one) => one.Name).join(', ')}`)),
    Findings.map(finding),
    Unknown.length > 0 && unexamined(Unknown, !Findings.length),
  ];
}

/**
 * A panel that examines the cluster while the tab is visible. It does not use `live`: its findings are current when the rest of the page is stale.
 * @param {AbortSignal} signal
 */
export function doctor(signal) {
  const panel = h('section.doctor', { 'aria-label': 'Findings' }, h('p.dim', null, 'Looking for faults…'));
  let due = 0;
  async function examine() {
    if (document.hidden || performance.now() < due) return;
    due = Infinity;
    // With `AbortSignal.timeout`, the whole agent would count as unreachable.
    const late = new AbortController();
    const limit = setTimeout(() => late.abort(), TIMEOUT);
    try {
      const params = { 'skip-config': '', dc: undefined, ns: undefined, partition: undefined };
      renew(panel, content(await read('operator/doctor', params, AbortSignal.any([signal, late.signal]))));
    } catch (error) {
      // Drop the earlier report, which may no longer be true.
      const reason = late.signal.aborted ? `No answer within ${TIMEOUT / 1000} s.` : error instanceof Error ? error.message : String(error);
      renew(panel, h('p', null, mark('none', 'Faults are unknown.'), ' ', reason));
    }
    clearTimeout(limit);
    due = performance.now() + INTERVAL;
  }
  const timer = setInterval(examine, 1000);
  if (signal.aborted) clearInterval(timer);
  signal.addEventListener('abort', () => clearInterval(timer));
  examine();
  return panel;
}
