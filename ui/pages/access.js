// @ts-check
/** ACL tokens, policies, roles and auth methods. */

import { encode, go, link } from '../address.js';
import { ask, login, may, read, settings } from '../api.js';
import { confirmed, copy, facts, field, guarded, h, heading, input, mark, overtaken, replace, saved, select, time, trouble } from '../dom.js';
import { list } from '../list.js';

/** @typedef {import('../main.js').Context} Context */

const PARTS = { tokens: 'Tokens', policies: 'Policies', roles: 'Roles', 'auth-methods': 'Auth methods' };
const named = (/** @type {any[] | null | undefined} */ links) => (links || []).map((l) => l.Name || l.ServiceName || l.NodeName || l.TemplateName).join(', ');
const byName = (/** @type {any} */ a, /** @type {any} */ b) => (a.Name < b.Name ? -1 : 1);

/** A token's creation time. Built-in tokens have none. @param {any} token */
const born = ({ CreateTime }) => CreateTime > '2000' && time(CreateTime);

/** @type {Record<string, any>} */
const lists = {
  tokens: {
    key: (/** @type {any} */ t) => t.AccessorID,
    text: (/** @type {any} */ t) => [t.AccessorID, t.Description, named(t.Policies), named(t.Roles)].join(' '),
    columns: [{ title: 'Token' }, { title: 'Permissions' }, { title: 'Created', width: '12rem' }],
    row: (/** @type {any} */ t) => [[h('strong', null, link(`acls/tokens/${t.AccessorID}`, t.Description || t.AccessorID)), ' ', t.AccessorID === login()?.AccessorID && h('span.tag', null, 'your token'), t.Local && h('span.tag', null, 'local')],
      h('span.dim', null, [named(t.Policies), named(t.Roles), named(t.ServiceIdentities), named(t.NodeIdentities), named(t.TemplatedPolicies)].filter(Boolean).join(' · ')), h('span.dim', null, born(t))],
    orders: { newest: (/** @type {any} */ a, /** @type {any} */ b) => (a.CreateTime > b.CreateTime ? -1 : 1), description: (/** @type {any} */ a, /** @type {any} */ b) => (a.Description < b.Description ? -1 : 1) },
  },
  policies: {
    key: (/** @type {any} */ p) => p.ID, text: (/** @type {any} */ p) => `${p.Name} ${p.Description}`, orders: { name: byName },
    columns: [{ title: 'Policy', width: '35%' }, { title: 'Description' }],
    row: (/** @type {any} */ p) => [h('strong', null, link(`acls/policies/${p.ID}`, p.Name)), h('span.dim', null, p.Description)],
  },
  roles: {
    key: (/** @type {any} */ r) => r.ID, text: (/** @type {any} */ r) => `${r.Name} ${r.Description} ${named(r.Policies)}`, orders: { name: byName },
    columns: [{ title: 'Role' }, { title: 'Permissions' }, { title: 'Description' }],
    row: (/** @type {any} */ r) => [h('strong', null, link(`acls/roles/${r.ID}`, r.Name)), h('span.dim', null, [named(r.Policies), named(r.ServiceIdentities), named(r.NodeIdentities), named(r.TemplatedPolicies)].filter(Boolean).join(' · ')), h('span.dim', null, r.Description)],
  },
  'auth-methods': {
    key: (/** @type {any} */ m) => m.Name, text: (/** @type {any} */ m) => `${m.Name} ${m.DisplayName || ''}`, orders: { name: byName },
    columns: [{ title: 'Auth method' }, { title: 'Type', width: '10rem' }, { title: 'Description' }],
    row: (/** @type {any} */ m) => [h('strong', null, link(`acls/auth-methods/${encode(m.Name)}`, m.DisplayName || m.Name)), h('span.dim', null, m.Type), h('span.dim', null, m.Description)],
  },
};

/** @param {string} part */
const tabs = (part) => h('nav.tabs', { 'aria-label': 'Access control sections' }, Object.entries(PARTS).map(([key, title]) => {
  const entry = link(`acls/${key}`, title);
  if (key === part) entry.setAttribute('aria-current', 'page');
  return entry;
}));

/** @param {string} part @param {AbortSignal} signal */
async function all(part, signal) {
  const rows = list({ name: PARTS[/** @type {keyof typeof PARTS} */ (part)].toLowerCase(), ...lists[part] });
  const found = await read(`acl/${part}`, {}, signal);
  rows.show(found);
  const can = part !== 'auth-methods' && (await may('acl', 'write'));
  return { title: PARTS[/** @type {keyof typeof PARTS} */ (part)], stop: rows.stop, node: h('div', null, heading('Access Controls', can && link(`acls/${part}/create`, 'Create')), tabs(part), rows.node) };
}

/** Parses comma-separated policy or role names. @param {string} text */
const links = (text) => text.split(',').map((name) => name.trim()).filter(Boolean).map((Name) => ({ Name }));

/** Shows the identities that a token or role has besides its policies and roles. Saving preserves them. @param {any} one */
function identities(one) {
  /** @param {any[] | null | undefined} all @param {(one: any) => string} text */
  const lines = (all, text) => all?.length && h('ul', null, all.map((each) => h('li', null, text(each))));
  return facts({
    'Service identities': lines(one.ServiceIdentities, (s) => `${s.ServiceName} ${s.Datacenters?.length ? `in ${s.Datacenters.join(', ')}` : 'in all datacenters'}`),
    'Node identities': lines(one.NodeIdentities, (n) => `${n.NodeName} in ${n.Datacenter}`),
    'Templated policies': lines(one.TemplatedPolicies, (t) => [t.TemplateName, ...Object.entries(t.TemplateVariables || {}).map(([name, value]) => `${name} = ${value}`), t.Datacenters?.length && `in ${t.Datacenters.join(', ')}`].filter(Boolean).join(' ')),
  });
}

/** A form that shows which of a token's rules decides an access. @param {string} accessor */
function explain(accessor) {
  const kinds = ['key', 'service', 'node', 'session', 'event', 'query', 'agent', 'intention', 'acl', 'operator', 'keyring'];
  const [resource, access, segment, answer] = [select('resource', kinds.map((k) => [k, k])), select('access', [['read', 'read'], ['write', 'write'], ['list', 'list']]), input('segment', '', { placeholder: 'name' }), h('div', { 'aria-live': 'polite' })];
  /** @param {SubmitEvent} event */
  async function submit(event) {
    event.preventDefault();
    try {
      const why = await (await ask('internal/acl/explain', { method: 'POST', body: { Resource: resource.value, Access: access.value, Segment: segment.value, AccessorID: accessor } })).json();
      const by = why.Policy ? ` Matched rule ${why.Rule || ''} in policy ${why.Policy}.` : ' No rule matches, so the default policy applies.';
      replace(answer, h('p', null, mark(why.Allow ? 'passing' : 'critical', why.Allow ? 'allowed' : 'denied'), by, !why.Allow && why.Grant && [' Required ACL rule: ', h('code', null, why.Grant)]));
    } catch (error) {
      replace(answer, trouble(error));
    }
  }
  return h('section', null, h('h2', null, 'Check permissions'), h('form', { submit }, h('div.actions', null, field('Resource', resource), field('Access', access), field('Name', segment), h('button', { type: 'submit' }, 'Check'))), answer);
}

/** @param {string} part @param {string} id @param {Context} context */
async function edit(part, id, { signal, again }) {
  const one = { tokens: 'token', policies: 'policy', roles: 'role' }[part] || 'auth-method';
  let old = id === 'create' ? null : await read(`acl/${one}/${encode(id)}`, {}, signal);
  if (part === 'auth-methods') {
    const rules = (await read('acl/binding-rules', { authmethod: id }, signal)) || [];
    return { title: id, node: h('div', null, h('p.crumbs', null, link('acls/auth-methods', 'Auth methods')), h('h1', null, old.DisplayName || old.Name), facts({ Type: old.Type, Description: old.Description, 'Maximum token TTL': old.MaxTokenTTL, Configuration: h('pre', { tabindex: '0' }, JSON.stringify(old.Config, null, 2)) }),
      h('h2', null, 'Binding rules'), rules.map((/** @type {any} */ r) => h('div.card', null, r.BindType, ' ', h('code', null, r.BindName), r.Selector && [' if ', h('code', null, r.Selector)]))) };
  }
  const can = await may('acl', 'write');
  const note = h('div');
  const [name, description] = [input('name', old?.Name || '', { required: part !== 'tokens' }), input('description', old?.Description || '')];
  const [policies, roles] = [input('policies', named(old?.Policies)), input('roles', named(old?.Roles))];
  const rules = /** @type {HTMLTextAreaElement} */ (h('textarea', { rows: 16, spellcheck: 'false' }));
  // Only a new policy starts with example rules. An existing policy without rules stays empty.
  rules.value = old ? old.Rules || '' : 'service_prefix "" {\n  policy = "read"\n}\n';
  /** @returns {Promise<unknown>} */
  async function save() {
    const now = old && (await read(`acl/${one}/${id}`));
    if (now && now.ModifyIndex !== old.ModifyIndex) {
      const theirs = part === 'policies' ? [now.Name, now.Description, now.Rules] : [now.Name, now.Description, named(now.Policies), named(now.Roles)];
      return replace(note, overtaken(`this ${one}`, theirs.filter(Boolean).join('\n'), 'Overwrite', () => ((old = now), save()), again));
    }
    const body = { ...old, Description: description.value, ...(part === 'tokens' ? {} : { Name: name.value }), ...(part === 'policies' ? { Rules: rules.value } : { Policies: links(policies.value) }), ...(part === 'tokens' ? { Roles: links(roles.value) } : {}) };
    const made = await (await ask(`acl/${one}${old ? `/${id}` : ''}`, { method: 'PUT', body })).json();
    if (part === 'tokens' && !old) return replace(note, h('p', null, '✓ Token created. Secret ID: ', h('code', null, made.SecretID), copy(made.SecretID, 'Copy secret ID')), link(`acls/tokens/${made.AccessorID}`, 'View token'));
    if (!old) return go(`acls/${part}/${made.ID}`);
    old = made;
    saved(note);
  }
  const saving = guarded(note, save);
  /** @param {SubmitEvent} event */
  function submit(event) {
    event.preventDefault();
    replace(note);
    saving();
  }
  const remove = h('button.danger', { type: 'button', click: () => confirmed(`Delete this ${one}?`, part === 'tokens' ? 'Requests that use this token will be denied immediately.' : `Tokens linked to this ${one} will lose the permissions it grants.`, 'Delete', async () => {
    await ask(`acl/${one}/${id}`, { method: 'DELETE' });
    go(`acls/${part}`);
  }) }, 'Delete');
  const copyOf = h('button', { type: 'button', click: () => ask(`acl/token/${id}/clone`, { method: 'PUT', body: { Description: `Copy of ${old.Description || id}` } }).then(async (a) => go(`acls/tokens/${(await a.json()).AccessorID}`), (error) => replace(note, trouble(error))) }, 'Duplicate');
  const title = old ? old.Name || old.Description || old.AccessorID : `Create ${one}`;
  return {
    title,
    node: h('div', null, h('p.crumbs', null, link(`acls/${part}`, PARTS[/** @type {keyof typeof PARTS} */ (part)])), h('h1', null, title),
      old && part === 'tokens' && facts({ 'Accessor ID': [old.AccessorID, copy(old.AccessorID, 'Copy accessor ID')], 'Secret ID': old.SecretID && old.SecretID !== '<hidden>' && ['••••••••', copy(old.SecretID, 'Copy secret ID')], Scope: old.Local ? 'Local (this datacenter)' : 'Global (all datacenters)', Created: born(old), Expires: old.ExpirationTime && time(old.ExpirationTime) }),
      h('form', { submit }, part !== 'tokens' && field('Name', name), field('Description', description), part === 'policies' && field('Rules', rules, 'HCL or JSON. Rules are validated when you save.'), part !== 'policies' && field('Policies', policies, 'Comma-separated names.'), part === 'tokens' && field('Roles', roles, 'Comma-separated names.'), old && identities(old), note,
        h('div.actions', null, can ? [h('button.main', { type: 'submit' }, old ? 'Save' : 'Create'), old && part === 'tokens' && copyOf, old && remove] : h('span.dim', null, 'Editing requires acl = "write".'))), old && part === 'tokens' && explain(old.AccessorID)),
  };
}

/** @param {Context} context */
export async function show(context) {
  const [part = 'tokens', id] = context.rest;
  if (!settings.ACLsEnabled) return { title: 'Access Controls', node: h('div', null, h('h1', null, 'Access Controls'), h('p', null, 'ACLs are disabled, so all requests are allowed. Set ', h('code', null, 'acl { enabled = true }'), ' to enable them.')) };
  if (!(part in PARTS)) throw new Error(`Page not found: ${part}`);
  return id ? edit(part, id, context) : all(part, context.signal);
}
