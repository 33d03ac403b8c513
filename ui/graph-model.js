// @ts-check
/** Joins the configured mesh and its measured traffic into the service graph's nodes and edges. Has no side effects. */

/** @typedef {import('./metrics.js').Traffic} Traffic */
/** @typedef {{ namespace?: string, partition?: string, dc?: string, peer?: string, external?: string }} Place the parts of a service's location that differ from the graph's */
/** @typedef {{ namespace: string, partition: string, dc: string }} Here */
/** @typedef {{ fault?: string[], split?: string[], mirror?: string[] }} Marks */
/** @typedef {{ Name: string, Instances: number, Passing: number }} Count */
/**
 * @typedef {object} Configured the `Graph` of `/v1/internal/ui/mesh?graph`
 * @property {{ Name: string, Versions: Count[], Subsets: Record<string, string>, MutualTLS: string }[]} Nodes
 * @property {{ Source: string, Destination: string, Place?: Place, Subset?: string, Weight?: number, Mirror?: number, Fault?: string, Implied?: boolean, Denied?: boolean }[]} Edges
 * @property {Record<string, Marks>} Marks by lower-case name
 * @property {boolean} ImpliedOmitted
 */
/** @typedef {{ labels: Record<string, string>, traffic: Traffic }} Sample */
/** @typedef {{ calls: Sample[], listeners: Sample[] }} Measured Envoy's clusters, and its inbound and outbound listeners */
/** @typedef {{ name: string, count?: Count, traffic?: Traffic }} Version */
/** @typedef {{ id: string, name: string, place: Place, service?: import('./pages/services.js').Service, mtls: string, marks: Marks, versions: Version[], subsets: Map<string, string>, traffic?: Traffic }} Node */
/** @typedef {{ from: string, fromVersion: string, to: string, toVersion: string, traffic?: Traffic, weight?: number, mirror?: number, fault?: string, denied?: boolean, implied?: boolean, listener?: Sample['labels'] }} Edge `listener` is set if the traffic was measured there */

/** The maximum numbers of services and edges drawn. */
export const [NODES_MAX, EDGES_MAX] = [60, 150];
/** The maximum number of edges drawn for calls that are allowed only by a wildcard intention or the default policy. */
const IMPLIED_MAX = 20;

/** @param {string} name @param {Place} [place] */
export const nodeId = (name, place = {}) => [name.toLowerCase(), place.namespace, place.partition, place.dc, place.peer, place.external].join('\0');

/** @param {Traffic | undefined} t */
export const active = (t) => Boolean(t?.rate || t?.bytes);

/** The share of requests that fail, including the 403 responses for requests that intentions deny. @param {Traffic | undefined} t */
export const failures = (t) => Math.min(1, (t?.errors ?? 0) + (t?.forbidden ?? 0));

/** Classifies the failure rate with Kiali's thresholds. @param {Traffic | undefined} t */
export function severity(t) {
  const [errors, refused] = [failures(t), t?.refused ?? 0];
  if (!active(t)) return 'none';
  return errors >= 0.1 || refused >= 0.2 ? 'critical' : errors >= 0.001 || refused >= 0.1 ? 'warning' : 'passing';
}

/** Sums two traffic measurements. Percentiles cannot be added, so the higher one is kept. @param {Traffic | undefined} a @param {Traffic} b @returns {Traffic} */
export function add(a, b) {
  if (!a) return b;
  const [x, y] = [a.rate ?? 0, b.rate ?? 0];
  const share = (/** @type {'errors' | 'refused' | 'forbidden'} */ key) => ((a[key] ?? 0) * x + (b[key] ?? 0) * y) / (x + y || 1);
  const slow = Math.max(a.slow ?? 0, b.slow ?? 0);
  return { rate: x + y || undefined, errors: share('errors'), refused: share('refused'), forbidden: share('forbidden'), slow: slow || undefined, bytes: (a.bytes ?? 0) + (b.bytes ?? 0) };
}

/** @param {Here} here @param {Place} place @returns {Place} */
const relative = (here, place) =>
  Object.fromEntries(Object.entries(place).filter(([key, name]) => name && name.toLowerCase() !== here[/** @type {keyof Here} */ (key)]?.toLowerCase()));

/**
 * Parses an Envoy cluster name. The metric's other labels cannot distinguish a subset from a partition.
 * @param {string} target `[HASH~][SUBSET.]SERVICE.NAMESPACE[.PARTITION].DATACENTER.TYPE.TRUST_DOMAIN`
 * @returns {{ name: string, subset: string, place: Place } | undefined}
 */
export function parseTarget(target) {
  const parts = target.slice(target.lastIndexOf('~') + 1).split('.');
  const [, type, cluster] = [parts.pop(), parts.pop(), parts.pop()];
  const partition = type === 'internal-v1' ? parts.pop() : 'default';
  const [namespace, name] = [parts.pop(), parts.pop()];
  if (!name) return undefined;
  if (type === 'external') return { name, subset: '', place: { namespace, peer: cluster } };
  return { name, subset: parts.length === 1 ? parts[0] : '', place: { namespace, partition, dc: cluster } };
}

/**
 * @param {{ Services: import('./pages/services.js').Service[], Graph: Configured }} mesh
 * @param {Measured} measured @param {Here} here
 * @param {boolean} filtered ACLs hide services, which metrics must not bring back
 * @returns {{ nodes: Map<string, Node>, edges: Edge[] }}
 */
export function join({ Services, Graph }, measured, here, filtered) {
  const services = new Map(Services.map((s) => [nodeId(s.Name), s]));
  const marks = new Map(Object.entries(Graph.Marks).map(([name, found]) => [nodeId(name), found]));
  /** @type {Map<string, Node>} */
  const nodes = new Map();
  /** @param {string} name @param {Place} [place] */
  const node = (name, place = {}) => {
    const id = nodeId(name, place);
    const found = nodes.get(id) ?? { id, name, place, service: services.get(id), mtls: '', marks: marks.get(id) ?? {}, versions: [], subsets: new Map() };
    nodes.set(id, found);
    return found;
  };
  /** Resolves a subset or label to a version of the service `of`, adding the version if new. @param {Node} of */
  const version = (of, label = '') => {
    const name = of.subsets.get(label) ?? label;
    if (name && !of.versions.some((v) => v.name === name)) of.versions.push({ name });
    return name;
  };
  for (const { Name, Versions, Subsets, MutualTLS } of Graph.Nodes) {
    Object.assign(node(Name), { mtls: MutualTLS, subsets: new Map(Object.entries(Subsets)), versions: Versions.map((count) => ({ name: count.Name, count })) });
  }

  /** @param {Edge} e */
  const route = (e) => [e.from, e.to, e.toVersion].join('\n');
  /** @type {Map<string, Edge>} */
  const configured = new Map();
  for (const e of Graph.Edges) {
    const to = node(e.Destination, e.Place);
    const edge = { from: node(e.Source).id, fromVersion: '', to: to.id, toVersion: version(to, e.Subset), weight: e.Weight, mirror: e.Mirror, fault: e.Fault, denied: e.Denied, implied: e.Implied && !e.Denied };
    const first = configured.get(route(edge)) ?? edge;
    // Several routes may lead to one version. The edge is drawn as a mirror only if all those routes are mirrors.
    configured.set(route(edge), { ...first, weight: first.weight ?? edge.weight, fault: first.fault ?? edge.fault, mirror: edge.mirror === undefined ? undefined : first.mirror, implied: first.implied && edge.implied });
  }

  /** @type {Map<string, Edge>} */
  const live = new Map();
  const visible = (/** @type {string} */ name, /** @type {Place} */ place) => !filtered || nodes.has(nodeId(name, place));
  /** @param {Node} from @param {Record<string, string>} labels @param {Node} to @param {string} toVersion */
  const edge = (from, labels, to, toVersion) => {
    const ends = { from: from.id, fromVersion: version(from, labels.consul_source_version), to: to.id, toVersion };
    const key = `${route(ends)}\n${ends.fromVersion}`;
    const found = live.get(key) ?? { ...configured.get(route(ends)), ...ends, implied: false };
    live.set(key, found);
    return found;
  };
  for (const { labels, traffic } of measured.calls) {
    const target = parseTarget(labels.consul_destination_full_target);
    if (!target || !active(traffic)) continue;
    const [source, place] = [relative(here, { namespace: labels.consul_source_namespace, partition: labels.consul_source_partition }), relative(here, target.place)];
    if ([source, place].every((p) => Object.keys(p).length) || !visible(labels.consul_source_service, source) || !visible(target.name, place)) continue;
    const to = node(target.name, place);
    const found = edge(node(labels.consul_source_service, source), labels, to, version(to, target.subset));
    found.traffic = add(found.traffic, traffic);
  }

  /** The configured edges of each pair of services. @type {Map<string, Edge[]>} */
  const pairs = new Map();
  for (const e of configured.values()) if (e.mirror === undefined) pairs.set(`${e.from}\n${e.to}`, [...(pairs.get(`${e.from}\n${e.to}`) ?? []), e]);
  for (const { labels, traffic } of measured.listeners) {
    const own = nodes.get(nodeId(labels.consul_source_service));
    if (!own || !active(traffic)) continue;
    if (labels.envoy_http_conn_manager_prefix.endsWith('public_listener')) {
      const name = version(own, labels.consul_source_version);
      for (const receiver of [own, ...own.versions.filter((v) => v.name === name)]) receiver.traffic = add(receiver.traffic, traffic);
      continue;
    }
    // The caller's proxy injects faults before picking a cluster, so they appear only in listener metrics, which have no subset.
    const id = nodeId(labels.consul_upstream_service, relative(here, { namespace: labels.consul_upstream_namespace }));
    const [to, [only, ...more] = []] = [nodes.get(id), pairs.get(`${own.id}\n${id}`)];
    if (!to || !only?.fault || more.length) continue;
    const faulty = edge(own, labels, to, only.toVersion);
    const { forbidden = 0, rate = 0 } = faulty.traffic ?? {};
    faulty.listener = labels;
    faulty.traffic = { ...traffic, forbidden: Math.min(1, (forbidden * rate) / (traffic.rate || 1)) };
  }

  for (const { versions } of nodes.values()) versions.sort((a, b) => a.name.localeCompare(b.name, 'en', { numeric: true }));
  const used = new Set([...live.values()].map(route));
  const edges = [...live.values(), ...[...configured.values()].filter((e) => !used.has(route(e)))];
  const order = (/** @type {Edge} */ e) => `${route(e)}\n${e.fromVersion}`;
  return { nodes, edges: edges.sort((a, b) => (order(a) < order(b) ? -1 : 1)) };
}

/** @typedef {{ from?: string, fromVersion?: string, to?: string, toVersion?: string }} Ends what is omitted or empty matches anything */

/**
 * The labels of the samples that measure the calls between two ends, also of those that are idle now.
 * @param {ReturnType<typeof join>} graph @param {Measured} measured @param {Here} here @param {Ends} ends
 */
export function samplesOf({ nodes, edges }, { calls }, here, { from, fromVersion, to, toVersion }) {
  const listener = edges.find((e) => e.from === from && e.to === to && e.fromVersion === fromVersion && e.toVersion === toVersion)?.listener;
  if (listener) return [listener];
  /** @param {string} id @param {string} label @param {string} [wanted] @param {string} [version] */
  const fits = (id, label, wanted, version) => !wanted || (id === wanted && (!version || version === (nodes.get(id)?.subsets.get(label) ?? label)));
  return calls.map((call) => call.labels).filter((labels) => {
    const target = parseTarget(labels.consul_destination_full_target);
    const source = nodeId(labels.consul_source_service, relative(here, { namespace: labels.consul_source_namespace, partition: labels.consul_source_partition }));
    return target && fits(source, labels.consul_source_version, from, fromVersion) && fits(nodeId(target.name, relative(here, target.place)), target.subset, to, toVersion);
  });
}

/** @typedef {{ Source: string, Destination: string, Place?: Place, Allowed?: boolean, ByRequests?: boolean, Intention?: string }} Call without `Allowed`, its intentions are not known */
/** @typedef {Call & { id: string, from: Place, traffic?: Traffic }} Connection */

/** @param {Call} call */
export const access = ({ Allowed, ByRequests }) => (ByRequests ? 'by-request' : Allowed === undefined ? 'unknown' : Allowed ? 'allowed' : 'denied');

/** The edges of a graph, summed for each pair of services. @param {ReturnType<typeof join>} graph @param {Call[]} calls @returns {Connection[]} */
export function connections({ nodes, edges }, calls) {
  const configured = new Map(calls.map((call) => [`${nodeId(call.Source)}\n${nodeId(call.Destination, call.Place)}`, call]));
  /** @type {Map<string, Connection>} */
  const found = new Map();
  for (const edge of edges) {
    const id = `${edge.from}\n${edge.to}`;
    const [from, to] = /** @type {Node[]} */ ([nodes.get(edge.from), nodes.get(edge.to)]);
    const connection = found.get(id) ?? { id, Source: from.name, from: from.place, Destination: to.name, Place: to.place, ...configured.get(id) };
    if (edge.traffic) connection.traffic = add(connection.traffic, edge.traffic);
    found.set(id, connection);
  }
  return [...found.values()];
}

/**
 * The distance of each edge, in hops, from the service `start`, following its callers or its upstreams.
 * @param {Edge[]} edges @param {string} start
 */
function distances(edges, start) {
  /** @type {Map<Edge, number>} */
  const found = new Map();
  for (const [near, far] of /** @type {const} */ ([['from', 'to'], ['to', 'from']])) {
    /** @type {Map<string, Edge[]>} */
    const next = new Map(edges.map((e) => [e[near], []]));
    for (const e of edges) next.get(e[near])?.push(e);
    const hops = new Map([[start, 0]]);
    for (const [id, hop] of hops) {
      for (const e of next.get(id) ?? []) {
        found.set(e, Math.min(hop, found.get(e) ?? hop));
        if (!hops.has(e[far])) hops.set(e[far], hop + 1);
      }
    }
  }
  return found;
}

/**
 * Selects the edges to draw. If there are too many, prefers the nearest edges, then failing edges, then the busiest.
 * @param {ReturnType<typeof join>} graph
 * @param {{ idle: boolean, focus: string }} options `focus` is a service whose application is shown, or empty for all
 */
export function select({ nodes, edges: all }, { idle, focus }) {
  const measured = all.some((e) => e.traffic);
  const implied = all.filter((e) => e.implied).length;
  const likely = all.filter((e) => !e.implied || implied <= IMPLIED_MAX);
  const wanted = likely.filter((e) => e.traffic || e.denied || idle || !measured);
  const hops = focus ? distances(wanted, nodeId(focus)) : new Map(wanted.map((e) => [e, 0]));
  const urgency = (/** @type {Edge} */ e) => ['critical', 'warning', 'denied', 'passing', 'none'].indexOf(e.denied && !e.traffic ? 'denied' : severity(e.traffic));
  const ranked = [...hops].sort(([a, x], [b, y]) => x - y || urgency(a) - urgency(b) || (b.traffic?.rate ?? 0) - (a.traffic?.rate ?? 0));
  const [ids, kept] = [new Set(), new Set()];
  for (const [e] of ranked) {
    const added = new Set([e.from, e.to].filter((id) => !ids.has(id)));
    if (kept.size === EDGES_MAX || ids.size + added.size > NODES_MAX) continue;
    for (const id of added) ids.add(id);
    kept.add(e);
  }
  return {
    nodes: [...nodes.values()].filter((n) => ids.has(n.id)),
    edges: wanted.filter((e) => kept.has(e)),
    measured,
    hidden: { limit: hops.size - kept.size, idle: likely.length - wanted.length, implied: all.length - likely.length },
  };
}
