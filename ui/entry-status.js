// @ts-check
/** The status of config entries: the problems from `config check`, and the conditions of gateways and routes. */

import { read } from './api.js';
import { h, mark, table } from './dom.js';

/** @typedef {import('./entries.js').Entry} Entry */
/** @typedef {import('./entries.js').Condition} Condition */
/** @typedef {{ Problem: string, Entry: string, Field: string, Message: string }} Problem */
/** @typedef {{ Problems?: Problem[], FilteredByACLs?: boolean, error?: string }} Checked `Problems` is absent if they are unknown */

/** The polling interval in ms. Problems can change with the catalog, and the endpoint has no blocking queries. */
const CHECK_INTERVAL = 30_000;

/**
 * Checks the partition's config entries for problems, periodically and whenever the returned function is called.
 * @param {(checked: Checked) => void} tell @param {AbortSignal} signal
 */
export function checker(tell, signal) {
  let running = false;
  let wanted = false;
  async function check() {
    wanted = true;
    if (running) return;
    running = true;
    while (wanted && !signal.aborted) {
      wanted = false;
      const checked = await read('config-check', {}, signal).catch((error) => ({ error: error.message }));
      if (!signal.aborted) tell(checked);
    }
    running = false;
  }
  const timer = setInterval(() => (signal.aborted ? clearInterval(timer) : document.hidden || check()), CHECK_INTERVAL);
  return check;
}

/** Explains why the list of problems may be incomplete. @param {Checked} checked */
export const caveat = ({ error, FilteredByACLs }) =>
  (error ? h('p.trouble', { role: 'alert' }, `Problems are unknown. ${error}`) : FilteredByACLs && h('p.dim', null, 'ACLs hide some entries or services from your token, so there may be more problems.'));

/** @param {Problem[]} problems */
export const severity = (problems) => (problems.some((p) => !['no-effect', 'suspicious'].includes(p.Problem)) ? 'critical' : problems.length ? 'warning' : 'passing');

/** @param {Condition} condition */
export const fails = ({ Type, Status }) => Status === (Type === 'Conflicted' ? 'True' : 'False');

/** @param {Entry} entry */
export const conditionsOf = (entry) => entry.Status?.Conditions ?? [];

/** @param {Problem[]} problems @param {string} caption @param {{ named?: boolean, resolved?: boolean }} [options] `named` adds a column for the entry */
export const problemTable = (problems, caption, { named, resolved } = {}) =>
  table(['Problem', ...(named ? ['Entry'] : []), 'Details'], problems.map((p) => [
    mark(resolved ? 'passing' : severity([p]), p.Problem.replaceAll('-', ' ')),
    ...(named ? [p.Entry] : []),
    [p.Field && [h('code', null, p.Field), ': '], p.Message],
  ]), caption);
