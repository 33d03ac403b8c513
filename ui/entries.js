// @ts-check
/** Config entries: their names, their text in the editor, and the requests that read, plan and write them. */

import { encode, href } from './address.js';
import { Failure, ask, scope, settings } from './api.js';
import { readHcl } from './entry-hcl.js';

/** @typedef {{ Kind: string, Name?: string, Namespace?: string, Partition?: string, SectionName?: string }} Reference */
/** @typedef {{ Type: string, Status: string, Reason: string, Message: string, Resource?: Reference }} Condition */
/** @typedef {Reference & { ModifyIndex?: number, Meta?: Record<string, string>, Status?: { Conditions: Condition[] | null }, [field: string]: any }} Entry */

/** The writable config entry kinds, each with the template for a new entry. @type {Record<string, object>} */
export const KINDS = {
  'service-defaults': { Protocol: 'http' },
  'proxy-defaults': { Name: 'global', Config: { protocol: 'http' } },
  'service-router': { Routes: [{ Match: { HTTP: { PathPrefix: '/' } }, Destination: { Service: '' } }] },
  'service-splitter': { Splits: [{ Weight: 90, ServiceSubset: 'v1' }, { Weight: 10, ServiceSubset: 'v2' }] },
  'service-resolver': { Subsets: { v1: { Filter: 'Service.Meta.version == v1' }, v2: { Filter: 'Service.Meta.version == v2' } } },
  'service-intentions': { Sources: [{ Name: '', Action: 'allow' }] },
  'api-gateway': { Listeners: [{ Name: 'http', Port: 8080, Protocol: 'http' }] },
  'http-route': { Parents: [{ Name: '' }], Rules: [{ Services: [{ Name: '' }] }] },
  'tcp-route': { Parents: [{ Name: '' }], Services: [{ Name: '' }] },
  'ingress-gateway': { Listeners: [{ Port: 8080, Protocol: 'http', Services: [{ Name: '' }] }] },
  'terminating-gateway': { Services: [{ Name: '' }] },
  'inline-certificate': { Certificate: '', PrivateKey: '' },
  'file-system-certificate': { Certificate: '', PrivateKey: '' },
  'jwt-provider': { Issuer: '', JSONWebKeySet: { Remote: { URI: '' } } },
  mesh: { Name: undefined, TransparentProxy: { MeshDestinationsOnly: false } },
  'exported-services': { Name: 'default', Services: [{ Name: '', Consumers: [{ Peer: '' }] }] },
  'sameness-group': { Members: [{ Peer: '' }] },
  'control-plane-request-limit': { Mode: 'permissive', ReadRate: 100, WriteRate: 100 },
};
const PARTITION_KINDS = ['proxy-defaults', 'mesh', 'exported-services', 'sameness-group'];
/** The config entry kinds that are local to each datacenter instead of replicated from the primary. */
const LOCAL_KINDS = ['exported-services', 'sameness-group'];
/** Responses for these kinds include every unset field. The kinds have no opaque maps, so `null` always means unset. */
const VERBOSE_KINDS = ['api-gateway', 'http-route', 'tcp-route', 'ingress-gateway'];

/** A config entry's name; `mesh` for the `mesh` entry, which has none. @param {Reference} entry */
export const nameOf = ({ Kind, Name }) => (Kind === 'mesh' ? 'mesh' : Name ?? '');

/** The lowercase label that identifies an entry in `config check` and `config plan` results. @param {Reference} entry */
export function label(entry) {
  const namespace = entry.Namespace || 'default';
  const partition = entry.Partition || scope.partition || settings.LocalPartition || 'default';
  const owner = partition !== 'default' ? [partition, namespace] : namespace !== 'default' ? [namespace] : [];
  return [entry.Kind, ...owner, nameOf(entry)].join('/').toLowerCase();
}

/** Whether an entry applies to the chosen namespace. @param {Reference} entry */
export const inScope = ({ Kind, Namespace }) =>
  PARTITION_KINDS.includes(Kind) || ['*', scope.namespace.toLowerCase() || 'default'].includes(Namespace?.toLowerCase() || 'default');

/** The default namespace for an entry of this kind. @param {string} kind */
export const usualNamespace = (kind) => (PARTITION_KINDS.includes(kind) ? 'default' : scope.namespace || 'default');

/** @param {Reference} entry @param {string} [page] such as `/edit` */
export function pathOf(entry, page = '') {
  const namespace = entry.Namespace || 'default';
  const query = namespace === usualNamespace(entry.Kind) ? '' : `?ns=${encode(namespace)}`;
  return `config-entries/${encode(entry.Kind)}/${encode(nameOf(entry))}${page}${query}`;
}

/** @param {Reference} entry @param {string} [page] */
export const addressOf = (entry, page) => href(pathOf(entry, page));

/** The ACL resource and segment needed to write this entry. @param {Reference} entry @returns {[string, string]} */
export function resourceOf({ Kind, Name = '' }) {
  if (Kind === 'service-intentions') return ['intention', Name];
  if (Kind.startsWith('service-')) return ['service', Name];
  return [Kind === 'control-plane-request-limit' ? 'operator' : 'mesh', ''];
}

/** Parses JSON without rounding 64-bit integers. @param {string} text @returns {any} */
const parseExactly = (text) => JSON.parse(text, (key, value, /** @type {{ source: string }[]} */ ...[context]) => {
  if (typeof value !== 'number' || Math.abs(value) <= Number.MAX_SAFE_INTEGER) return value;
  if (context) return /** @type {any} */ (JSON).rawJSON(context.source);
  if (key === 'Hash') return value;
  throw new Error(`This browser would round the number in ${key}. Use a newer browser, or the praetor config command.`);
});

/** Strips the server-generated fields from an entry. @param {Entry} entry @returns {Entry} */
function writable(entry) {
  const Meta = { ...entry.Meta };
  // If this marker were kept, the servers would restore the fields that the user deleted.
  delete Meta['praetor-fields'];
  return { ...entry, Meta: Object.keys(Meta).length ? Meta : undefined, Status: undefined, Hash: undefined, CreateIndex: undefined, ModifyIndex: undefined };
}

/** @param {Entry} entry */
export const toText = (entry) =>
  JSON.stringify(writable(entry), (_, value) => (value === null && VERBOSE_KINDS.includes(entry.Kind) ? undefined : value), 2);

/** @param {string} text of an entry */
export const formatOf = (text) => (/^\s*([{[]|$)/.test(text) ? 'JSON' : 'HCL');

/** Refuses an object with a repeated field, of which `JSON.parse` would keep only the last. @param {string} text valid JSON */
function refuseRepeated(text) {
  /** The fields of each open object. @type {Set<string>[]} */
  const open = [];
  for (const { 0: token, 1: name, 2: colon, index } of text.matchAll(/("(?:[^"\\]|\\.)*")(\s*:)?|[{}]/g)) {
    if (token === '{') open.push(new Set());
    if (token === '}') open.pop();
    if (!colon) continue;
    const key = open.length === 1 && /^"(kind|name)"$/i.test(name) ? name.toLowerCase() : name;
    if (open.at(-1)?.has(key)) throw new Error(`Line ${text.slice(0, index).split('\n').length}: ${name} is set twice.`);
    open.at(-1)?.add(key);
  }
}

/** Reads one entry in HCL or JSON, or a JSON list of them. @param {string} text */
export function fromText(text) {
  if (formatOf(text) === 'HCL') return [identify(readHcl(text, parseExactly))];
  const all = [parseExactly(text.trim())].flat();
  refuseRepeated(text);
  if (!all.length) throw new Error('The list has no entry.');
  return all.map(identify);
}

/** @param {any} entry @returns {{ entry: Entry, reference: Reference }} */
function identify(entry) {
  // Look fields up case-insensitively, as the servers do.
  const field = (/** @type {string} */ name) => String(Object.entries(entry ?? {}).find(([key]) => key.toLowerCase() === name)?.[1] ?? '');
  const Kind = field('kind');
  if (!Kind) throw new Error('The entry must have a Kind.');
  delete entry.Meta?.['praetor-fields'];
  return { entry, reference: { Kind, Name: field('name'), Namespace: field('namespace'), Partition: field('partition') } };
}

/** @param {Reference} entry */
export const apiPath = (entry) => `config/${encode(entry.Kind)}/${encode(nameOf(entry))}`;

/** The `ns` and `dc` that an entry is written to. For most kinds, only the primary's indexes suit check-and-set. @param {Reference} entry */
const home = ({ Kind, Namespace }) => ({ ns: Namespace || 'default', ...(!LOCAL_KINDS.includes(Kind) && settings.PrimaryDatacenter && { dc: settings.PrimaryDatacenter }) });

/** @param {Reference} entry @param {Record<string, string>} [params] @returns {Promise<Entry | null>} by default, the version that a write would replace */
export async function load(entry, params = home(entry)) {
  try {
    return parseExactly(await (await ask(apiPath(entry), { params })).text());
  } catch (error) {
    if (error instanceof Failure && error.status === 404) return null;
    throw error;
  }
}

/** @param {Reference} reference @param {Entry | null} next `null` to delete it @returns {Promise<import('./pages/config-plan.js').Plan>} */
export async function plan(reference, next) {
  const body = next ? { Entries: [next] } : { Delete: [{ Kind: reference.Kind, Name: nameOf(reference) }] };
  return parseExactly(await (await ask('config-plan', { method: 'POST', params: { ns: reference.Namespace || 'default' }, body })).text());
}

/**
 * Replaces or deletes an entry, unless it changed since it was loaded.
 * @param {Reference} reference @param {Entry | null} loaded @param {Entry | null} next
 * @returns {Promise<{ now: Entry | null } | null>} the conflicting version, if there is one
 */
export async function store(reference, loaded, next) {
  /** @param {Entry | null} expected @returns {Promise<boolean>} */
  async function attempt(expected) {
    const params = { ...home(reference), cas: String(expected?.ModifyIndex ?? 0) };
    return (await (next ? ask('config', { method: 'PUT', params, body: next }) : ask(apiPath(reference), { method: 'DELETE', params }))).json();
  }
  if (await attempt(loaded)) return null;
  const now = await load(reference);
  // Compare the content: a gateway's or route's index also rises when a related entry affects its status.
  const unchanged = now && loaded && toText(now) === toText(loaded);
  return unchanged && (await attempt(now)) ? null : { now };
}

/** @typedef {{ reference: Reference, next: Entry }} Written */

/** The request for several entries. @param {Written[]} all @param {number[]} [indexes] the expected `ModifyIndex` of each */
function together(all, indexes) {
  const Entries = all.map(({ reference, next }, at) => {
    const fields = Object.entries(next).filter(([key]) => !/^(namespace|modify_?index)$/i.test(key));
    return { ...Object.fromEntries(fields), Namespace: reference.Namespace, ModifyIndex: indexes?.[at] };
  });
  const local = all.find(({ reference }) => LOCAL_KINDS.includes(reference.Kind));
  return { params: { ...home((local ?? all[0]).reference), ns: 'default' }, body: { Entries } };
}

/** @param {Written[]} all @returns {Promise<import('./pages/config-plan.js').Plan>} */
export const planAll = async (all) => parseExactly(await (await ask('config-plan', { method: 'POST', ...together(all) })).text());

/** Writes all entries or none. @param {Written[]} all @param {number[]} indexes the expected `ModifyIndex` of each */
export async function storeAll(all, indexes) {
  const { params, body } = together(all, indexes);
  await ask('config-txn', { method: 'PUT', params: { ...params, cas: 'true' }, body });
}
