// @ts-check
/** Creates, edits and deletes a config entry. Shows a plan before each change, and never overwrites a concurrent change. */

import { encode, go, href, link } from '../address.js';
import { Failure } from '../api.js';
import { h, overtaken, replace, trouble } from '../dom.js';
import { editor } from '../editor.js';
import { KINDS, addressOf, formatOf, fromText, label, load, nameOf, pathOf, plan, planAll, store, storeAll, toText, usualNamespace } from '../entries.js';
import { showPlan } from './config-plan.js';

/** @typedef {import('../entries.js').Entry} Entry */
/** @typedef {import('../entries.js').Reference} Reference */
/** @typedef {import('../main.js').Context} Context */
/** @typedef {{ reference: Reference, loaded: Entry | null, next: Entry | null }} Change `loaded` is `null` to create, and `next` to delete */

/** @param {string} [kind] */
export const crumbs = (kind) => h('p.crumbs', null, link('config-entries', 'Config Entries'), kind && [' / ', link(`config-entries?kind=${encode(kind)}`, kind)]);

/** @param {Entry | null} entry */
function managedNotice(entry) {
  const source = entry?.Meta?.['external-source'];
  return source && h('p.notice', null, `This entry is managed by ${source}, which may undo your change.`);
}

/** @param {Reference} reference */
async function loadExisting(reference) {
  const entry = await load(reference);
  if (!entry) throw new Error(`Config entry ${label(reference)} does not exist.`);
  return entry;
}

/** @param {Reference} reference */
const exists = (reference) => [trouble(`Config entry ${label(reference)} already exists.`), h('a', { href: addressOf(reference) }, 'View entry')];

/** The button that applies a change. @param {Change} change @param {string} action @param {HTMLElement} panel @param {Context} context */
function applyButton(change, action, panel, context) {
  const { reference, loaded, next } = change;
  const note = h('div');
  const button = h(next ? 'button.main' : 'button.danger', { type: 'button', click: apply }, action);
  async function apply() {
    // Disable the form, since text typed during the write would be lost on navigation.
    const form = panel.closest('form') ?? panel;
    form.inert = true;
    try {
      const conflict = await store(reference, loaded, next);
      if (!conflict) return panel.isConnected && go(next ? pathOf(reference) : 'config-entries');
      if (!loaded) return replace(panel, exists(reference));
      const { now } = conflict;
      const reviewAgain = () => review({ ...change, loaded: now }, panel, context);
      replace(panel, overtaken('this entry', now ? toText(now) : '(the entry was deleted)', 'Review against this version', reviewAgain, context.again));
    } catch (error) {
      replace(note, trouble(error));
    } finally {
      form.inert = false;
      panel.focus({ preventScroll: true });
    }
  }
  return [note, h('div.actions', null, button, !next && h('a', { href: addressOf(reference) }, 'Cancel'))];
}

/** Shows the plan of a change in `panel`, and offers to apply it. @param {Change} change @param {HTMLElement} panel @param {Context} context */
async function review(change, panel, context) {
  // Render into a child of the panel. An edit empties the panel, so a plan that arrives late for older text is never shown.
  const place = h('div', null, h('p.dim', null, 'Planning…'));
  const verb = change.next ? 'Save' : 'Delete';
  replace(panel, h('h2', null, 'Plan'), place);
  try {
    const found = await plan(change.reference, change.next);
    if (!change.loaded && found.Changes.some((one) => one.ModifyIndex)) return replace(place, exists(change.reference));
    const applicable = found.Changes.every((one) => !one.Error && one.Action !== 'none');
    replace(place, showPlan(found), applicable && applyButton(change, verb, panel, context));
  } catch (error) {
    if (error instanceof Failure && error.status === 400) return replace(place, trouble(error.text));
    const reason = error instanceof Error ? error.message : error;
    replace(place, trouble(`The effect of this change is unknown. ${reason}`), applyButton(change, `${verb} without a plan`, panel, context));
  } finally {
    if (place.isConnected) {
      panel.focus({ preventScroll: true });
      panel.scrollIntoView({ block: 'nearest' });
    }
  }
}

/** Shows the plan of several entries, and offers to save them in one write. @param {(Change & { next: Entry })[]} all @param {HTMLElement} panel */
async function reviewAll(all, panel) {
  const [place, note] = [h('div', null, h('p.dim', null, 'Planning…')), h('div')];
  replace(panel, h('h2', null, 'Plan'), place);
  try {
    const found = await planAll(all);
    const planned = new Map(found.Changes.map((one) => [one.Position, one.ModifyIndex]));
    const indexes = all.map(({ loaded }, at) => loaded?.ModifyIndex ?? planned.get(at) ?? 0);
    const save = async () => {
      const form = panel.closest('form') ?? panel;
      form.inert = true;
      try {
        await storeAll(all, indexes);
        if (panel.isConnected) go('config-entries');
      } catch (error) {
        replace(note, trouble(error instanceof Failure && error.status === 409 ? `Nothing was saved, because an entry has changed meanwhile: ${error.text}` : error));
      } finally {
        form.inert = false;
      }
    };
    const applicable = found.Changes.every((one) => !one.Error) && found.Changes.some((one) => one.Action !== 'none');
    replace(place, showPlan(found), note, applicable && h('div.actions', null, h('button.main', { type: 'button', click: save }, `Save ${all.length} entries`)));
  } catch (error) {
    replace(place, trouble(error instanceof Failure && error.status === 400 ? error.text : error));
  }
  if (place.isConnected) panel.focus();
}

/** @param {string} text @param {Reference | null} opened @param {Entry | null} loaded @returns {(Change & { next: Entry })[]} */
function toChanges(text, opened, loaded) {
  const all = fromText(text).map(({ entry, reference }) => {
    reference.Namespace ||= opened?.Kind === reference.Kind ? opened.Namespace : usualNamespace(reference.Kind);
    const isOpened = opened && label(reference) === label(opened);
    return { reference, loaded: isOpened ? loaded : null, next: entry };
  });
  if (opened && !all.some((one) => one.loaded)) throw new Error('Kind, Name, Namespace and Partition cannot be changed. Create a new entry instead.');
  const far = all.find(({ reference }) => label(reference) !== label({ ...reference, Partition: '' }));
  if (far) throw new Error(`Choose the partition ${far.reference.Partition} at the top of the page to create an entry in it.`);
  return all;
}

/** @param {string} chosen */
const templates = (chosen) => h('nav.chips', { 'aria-label': 'Kind' },
  Object.keys(KINDS).map((kind) => h('a', { href: href(`config-entries/create?kind=${kind}`), 'aria-current': kind === chosen && 'true' }, kind)));

const planPanel = () => h('section.plan', { tabindex: '-1', 'aria-label': 'Plan' });

/** @param {Reference | null} reference `null` for a new entry @param {Context} context */
export async function edit(reference, context) {
  const query = new URLSearchParams(location.search);
  const Kind = query.get('kind') || 'service-defaults';
  const loaded = reference && (await loadExisting(reference));
  const text = toText(loaded ?? { Kind, Name: query.get('name') ?? '', ...KINDS[Kind] });
  const { node, area } = await editor({ label: 'Definition', text, formatOf }, context.signal);
  const panel = planPanel();
  area.addEventListener('input', () => replace(panel));
  /** @param {SubmitEvent} event */
  function submit(event) {
    event.preventDefault();
    try {
      const all = toChanges(area.value, reference, loaded);
      if (all.length > 1) reviewAll(all, panel);
      else review(all[0], panel, context);
    } catch (error) {
      replace(panel, trouble(error instanceof SyntaxError ? `The entry is not valid JSON: ${error.message}` : error));
    }
  }
  const title = reference ? `Edit ${nameOf(reference)}` : 'Create entry';
  const actions = h('div.actions', null, h('button.main', { type: 'submit' }, 'Review changes'), link(reference ? pathOf(reference) : 'config-entries', 'Cancel'));
  const hint = h('p.dim', null, 'Write JSON or HCL. To save several entries at once, write them as a JSON list: [{…}, {…}].');
  return { title, node: h('form', { submit }, crumbs(reference?.Kind), h('h1', null, title), reference ? managedNotice(loaded) : templates(Kind), node, hint, actions, panel) };
}

/** @param {Reference} reference @param {Context} context */
export async function remove(reference, context) {
  const loaded = await loadExisting(reference);
  const panel = planPanel();
  review({ reference, loaded, next: null }, panel, context);
  const title = `Delete ${nameOf(reference)}?`;
  return { title, node: h('div', null, crumbs(reference.Kind), h('h1', null, title), managedNotice(loaded), panel) };
}
