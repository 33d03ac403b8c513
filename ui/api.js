// @ts-check
/**
 * Everything that the page asks of the agent.
 *
 * Addresses are relative to this file, so that the page works behind a proxy under any path.
 */

import { Replica } from './replica.js';

/** The place that the page is served at. */
export const root = new URL('../../', import.meta.url);

/**
 * @typedef {object} Settings what the agent says of itself when it serves the page
 * @property {boolean} ACLsEnabled
 * @property {string} LocalDatacenter
 * @property {string} LocalPartition
 * @property {string} PrimaryDatacenter
 * @property {{ dashboard_url_templates?: Record<string, string>, metrics_provider?: string, metrics_provider_options?: object, metrics_proxy_enabled?: boolean }} UIConfig
 */
/** @type {Settings} */
export const settings = JSON.parse(document.querySelector('[data-consul-ui-config]')?.textContent || '{}');

/** The datacenter, partition and namespace that is looked at; `''` for the agent's own. `peer` is set on the page of an imported service. */
export const scope = { dc: '', partition: '', namespace: '', peer: '' };

/** An answer that is none, in words for people. */
export class Failure extends Error {
  /**
   * @param {string} what method and path
   * @param {number} status 0 without an answer
   * @param {string} text
   * @param {string} [grant] the rule that would permit what was refused
   */
  constructor(what, status, text, grant = '') {
    super(`${what}: ${status ? `${status} ` : ''}${text}${grant && `\nRequired ACL rule: ${grant}`}`);
    this.status = status;
    this.text = text;
    /** The token that was sent has expired or was deleted. */
    this.expired = false;
  }
}

const TOKEN = 'consul:token';

/** @typedef {{ SecretID: string, AccessorID: string, Description?: string, ExpirationTime?: string }} Login */

/** @returns {Login | null} who is logged in: in this tab, or in all */
export function login() {
  for (const storage of [sessionStorage, localStorage]) {
    try {
      const found = JSON.parse(storage.getItem(TOKEN) || 'null');
      if (found?.SecretID) return found;
    } catch {
      storage.removeItem(TOKEN);
    }
  }
  return null;
}

/**
 * @param {Login | null} who
 * @param {boolean} [stay] also in other tabs, and after the browser was closed
 */
export function remember(who, stay = false) {
  sessionStorage.removeItem(TOKEN);
  localStorage.removeItem(TOKEN);
  if (who) (stay ? localStorage : sessionStorage).setItem(TOKEN, JSON.stringify(who));
  rights.clear();
  setExpired('');
}

/** Emits `connection` when `condition` changes, and `login` when `expired` does. */
export const events = new EventTarget();
const changed = () => events.dispatchEvent(new Event('connection'));

/** Since when the agent does not answer; 0 if it does. */
let goneSince = 0;
/** When it answered last. */
let heard = Date.now();

/** @param {boolean} there */
function connection(there) {
  const before = goneSince;
  if (there) heard = Date.now();
  goneSince = there ? 0 : before || Date.now();
  if (goneSince === before) return;
  // What waited at an agent that is gone may wait for ever.
  if (there) interrupt();
  changed();
}

/**
 * @typedef {object} Followed a part of the page that `live` keeps true
 * @property {Failure | null} error what keeps it from that
 * @property {number} since when it was read; 0 as long as nothing was
 */
/** @type {Set<Followed>} */
const followed = new Set();

/** What servers of a datacenter that answer for all of them said last, and when they did so without an error. @type {{ dc: string, error: Failure | null, heard: number }} */
let cluster = { dc: '', error: null, heard: Date.now() };

/** Failures that are those of a datacenter and not of a question. */
const LEADERLESS = /No cluster leader|No path to datacenter/i;

/**
 * How true it is what the page shows.
 * @typedef {object} Condition
 * @property {number} gone since when the agent does not answer; 0 if it does
 * @property {Failure | null} error what else keeps the page from being true
 * @property {number} old when the oldest part of what is no longer true was read; 0 if there is none
 * @property {'live' | 'loading…' | 'connected'} word for a page that is true; one that follows nothing is not live
 */
/** @returns {Condition} */
export function condition() {
  const parts = [...followed];
  const whole = cluster.dc === scope.dc ? cluster.error : null;
  const old = parts.filter((part) => part.since && (part.error || whole || goneSince)).map((part) => part.since);
  return {
    gone: goneSince,
    error: parts.find((part) => part.error)?.error ?? whole,
    old: old.length ? Math.min(...old) : 0,
    word: !parts.length ? 'connected' : parts.some((part) => !part.since) ? 'loading…' : 'live',
  };
}

/** @param {string} dc @param {Failure | null} error */
function reached(dc, error) {
  if (dc !== scope.dc) return;
  const before = cluster.error;
  cluster = { dc, error, heard: error ? cluster.heard : Date.now() };
  if (before !== error) changed();
}

/**
 * @typedef {object} Question
 * @property {Record<string, string | undefined>} [params]
 * @property {string} [method]
 * @property {BodyInit | object} [body] objects go as JSON
 * @property {AbortSignal} [signal]
 * @property {string} [token] instead of the one that is logged in
 */

/**
 * @param {string} path below `/v1/`, each part encoded
 * @param {Question} [question]
 * @returns {Promise<Response>}
 */
export async function ask(path, { params = {}, method = 'GET', body, signal, token } = {}) {
  const url = new URL(`v1/${path}`, root);
  const own = { dc: scope.dc, partition: scope.partition, ns: scope.namespace };
  for (const [name, value] of Object.entries({ ...own, ...params })) {
    if (value !== undefined && (value !== '' || name in params)) url.searchParams.set(name, value);
  }
  const what = `${method} ${decodeURIComponent(url.pathname.slice(root.pathname.length - 1))}`;
  const secret = token ?? login()?.SecretID;
  const plain = body === undefined || typeof body === 'string' || body instanceof Uint8Array || body instanceof Blob;
  /** @type {Response} */
  let answer;
  try {
    answer = await fetch(url, {
      method,
      signal,
      // No page of another origin may say this of itself, so the agent knows ours by it.
      headers: { ...(method !== 'GET' && { 'X-Requested-With': 'praetor' }), ...(secret && { 'X-Consul-Token': secret }) },
      body: plain ? /** @type {BodyInit | undefined} */ (body) : JSON.stringify(body),
      cache: 'no-store',
    });
  } catch (error) {
    if (signal?.aborted && signal.reason?.name !== 'TimeoutError') throw error;
    connection(false);
    throw new Failure(what, 0, 'agent unreachable');
  }
  connection(true);
  const dc = url.searchParams.get('dc') || '';
  if (answer.headers.get('X-Consul-Knownleader') === 'true') reached(dc, null);
  // Reports of something that is not healthy come with the status of a refusal, whose text is no JSON.
  const report = answer.status === 429 && answer.headers.get('Content-Type')?.startsWith('application/json');
  if (!answer.ok && !report) {
    const why = JSON.parse(answer.headers.get('X-Praetor-Denied') || '{}');
    const failure = new Failure(what, answer.status, (await answer.text().catch(() => '')).trim() || answer.statusText, why.Grant);
    if (LEADERLESS.test(failure.text)) reached(dc, failure);
    if (secret && token === undefined && unknownToken(failure) && (await hasExpired(secret))) Object.assign(failure, { expired: true, message: EXPIRED });
    throw failure;
  }
  return answer;
}

export const EXPIRED = 'Your token has expired or was deleted. Log in again.';

/** @param {unknown} error */
const unknownToken = (error) => error instanceof Failure && error.status === 403 && error.text.includes('ACL not found');

/** The last secret that the agent reported as unknown. */
let expiredSecret = '';

/** Whether the token of the current login has expired or was deleted. */
export const expired = () => login()?.SecretID === expiredSecret;

/** @param {string} secret `''` if the login is valid again */
function setExpired(secret) {
  if (expiredSecret === secret) return;
  expiredSecret = secret;
  events.dispatchEvent(new Event('login'));
}

/**
 * Looks the token up in the local datacenter: `ACL not found` may also refer to another token, or come from a datacenter where this one is not valid.
 * @param {string} secret @returns {Promise<boolean>}
 */
async function hasExpired(secret) {
  const gone = await ask('acl/token/self', { token: secret, params: { dc: undefined, ns: undefined, partition: undefined } }).then(() => false, unknownToken);
  if (gone) setExpired(secret);
  return gone;
}

/**
 * @param {string} path
 * @param {Record<string, string | undefined>} [params]
 * @param {AbortSignal} [signal]
 * @returns {Promise<any>} the answer as JSON
 */
export async function read(path, params, signal) {
  return parsed(path, await content(path, await ask(path, { params, signal }), signal));
}

/** What a token may not read is left out; what failed is not taken for nothing. @template T @param {Promise<T>} asked @param {T} nothing */
export const optional = (asked, nothing) => asked.catch((error) => {
  if (passes(error)) throw error;
  return nothing;
});

/** @param {string} path @param {Response} answer @param {AbortSignal} [signal] */
async function content(path, answer, signal) {
  try {
    return await answer.text();
  } catch (error) {
    if (signal?.aborted) throw error;
    throw new Failure(`GET /v1/${path}`, 0, 'incomplete response');
  }
}

/** @param {string} path @param {string} text */
function parsed(path, text) {
  try {
    return JSON.parse(text);
  } catch {
    // A proxy that wants a login answers with its own page.
    throw new Failure(`GET /v1/${path}`, 0, `response is not valid JSON: ${text.slice(0, 80)}`);
  }
}

/** @param {number} ms @param {AbortSignal} signal */
const pause = (ms, signal) =>
  new Promise((done) => {
    const timer = setTimeout(end, ms);
    signal.addEventListener('abort', end);
    function end() {
      clearTimeout(timer);
      signal.removeEventListener('abort', end);
      done(undefined);
    }
  });

/** @param {AbortSignal} signal */
const visible = (signal) =>
  new Promise((done) => {
    document.addEventListener('visibilitychange', done, { once: true, signal });
    signal.addEventListener('abort', done, { once: true });
  });

/** Ends the reads that `live` has under way, which then begin anew. */
let turn = new AbortController();
function interrupt() {
  turn.abort();
  turn = new AbortController();
}
// Browsers have six connections for all tabs of an agent, so those that nobody sees keep none.
document.addEventListener('visibilitychange', () => document.hidden && interrupt());

/** Whether the same question may have another answer later. @param {unknown} error */
export const passes = (error) => error instanceof Failure && (error.status < 400 || error.status >= 500 || error.status === 429);

/**
 * Reads, and again whenever the answer changes. Waiting reads are compressed, which event streams are not, and a list of all services is long.
 * What fails meanwhile stands in `condition`. For a path below `changes/`, only the changes are read, and `tell` gets the whole listing.
 * @param {string} path
 * @param {Record<string, string | undefined>} params
 * @param {(value: any, filtered: boolean) => void} tell `filtered` says that the token may not see all that there is
 * @param {(error: Failure) => void} fail called when there is no use in trying again
 * @param {AbortSignal} signal ends it
 */
export async function live(path, params, tell, fail, signal) {
  /** @type {Followed} */
  const own = { error: null, since: 0 };
  const leave = () => (followed.delete(own), changed());
  followed.add(own);
  changed();
  signal.addEventListener('abort', leave, { once: true });
  let [index, last] = ['', ''];
  const replica = path.startsWith('changes/') ? new Replica() : null;
  // Two may wait, which leaves connections to other windows; what else is followed is read now and then.
  const waits = () => index && [...followed].indexOf(own) < 2;
  while (!signal.aborted) {
    if (document.hidden && index) await visible(signal);
    const now = AbortSignal.any([signal, turn.signal]);
    try {
      const waiting = waits() ? { index, wait: params.wait ?? '60s' } : {};
      const since = replica && index ? { index, wait: '1ms', epoch: replica.epoch, relist: '' } : {};
      const answer = await ask(path, { params: { ...params, ...since, ...waiting }, signal: now });
      const next = answer.headers.get('X-Consul-Index') || '';
      const filtered = answer.headers.has('X-Consul-Results-Filtered-By-ACLs');
      const text = await content(path, answer, now);
      if (signal.aborted) return;
      const rows = replica?.apply(parsed(path, text), filtered);
      if (replica && rows) tell(rows, replica.filtered);
      // An index also rises for what is not in the answer.
      if (!replica && last !== `${filtered}${text}`) tell(parsed(path, text), filtered);
      last = `${filtered}${text}`;
      [own.error, own.since] = [null, Date.now()];
      changed();
      // A lower index is that of another state: an agent that was started anew, or a snapshot.
      index = Number(next) < Number(index) ? '' : next;
      await pause(waits() ? 500 : 5000, signal);
    } catch (error) {
      if (signal.aborted) return;
      if (now.aborted) {
        if (!document.hidden) index = '';
        continue;
      }
      if (!(error instanceof Failure)) throw error;
      if (!passes(error)) return leave(), fail(error);
      own.error = error;
      changed();
      index = '';
      await pause(2000, signal);
    }
  }
}

/** Milliseconds without an answer after which the agent is asked whether it is there, and those that it has for that. */
const [SILENCE, LIMIT] = [4000, 4500];

/** Work that is not begun again before it has ended. @param {() => Promise<unknown>} work */
function alone(work) {
  let busy = false;
  return async () => {
    if (busy) return;
    busy = true;
    await work().catch(() => {});
    busy = false;
  };
}

/** The agent answers this by itself, whatever became of its cluster. @param {AbortSignal} signal */
const greet = (signal) => ask('status/leader', { params: { dc: undefined, ns: undefined, partition: undefined }, signal });

const alive = alone(async () => {
  if (!goneSince) {
    const first = new AbortController();
    const timer = setTimeout(() => first.abort(), LIMIT);
    await greet(first.signal).catch(() => {});
    clearTimeout(timer);
    if (!first.signal.aborted) return;
    // Other windows may have all connections that the browser gives to an agent: this one has some to spare.
    interrupt();
  }
  await greet(AbortSignal.timeout(LIMIT));
});

/** Servers answer this only with a leader, and nobody needs a right for it, as there is no such service. */
const led = alone(async () => {
  const { dc } = scope;
  // A proxy between answers for an agent that is gone.
  await ask('catalog/service/-', { signal: turn.signal }).catch((error) => passes(error) && error.status && reached(dc, error));
});

// A read that waits hears nothing of an agent that hangs or of a leader that is lost, and some pages read only once.
setInterval(() => {
  if (document.hidden) return;
  if (Date.now() - heard > SILENCE) alive();
  if (!goneSince && (cluster.error || cluster.dc !== scope.dc || Date.now() - cluster.heard > SILENCE)) led();
}, 2000);

/** @type {Map<string, Promise<boolean>>} */
const rights = new Map();

/**
 * Whether the one who is logged in may do something. Without access control everybody may.
 * @param {string} resource
 * @param {'read' | 'write'} access
 * @param {string} [segment]
 */
export function may(resource, access, segment = '') {
  if (!settings.ACLsEnabled) return Promise.resolve(true);
  const { dc, partition, namespace } = scope;
  const key = [dc, partition, namespace, resource, access, segment].join('\0');
  const known = rights.get(key);
  if (known) return known;
  const params = { dc: dc || undefined, partition: partition || undefined, ns: namespace || undefined };
  const asked = allowed({ method: 'POST', body: [{ Resource: resource, Access: access, Segment: segment }], params });
  rights.set(key, asked);
  return asked;
}

/** An agent that fails refuses nothing, so it is asked until it answers. @param {Question} question @returns {Promise<boolean>} */
async function allowed(question) {
  try {
    return Boolean((await (await ask('internal/acl/authorize', question)).json())[0]?.Allow);
  } catch (error) {
    if (!passes(error)) return false;
    await new Promise((done) => setTimeout(done, 3000));
    return allowed(question);
  }
}
