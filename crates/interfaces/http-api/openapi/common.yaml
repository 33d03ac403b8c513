areas: [catalog, health, kv, history, replication, changes, sessions, txn, services, checks, agent, queries, events, coordinates, config, mesh, intentions, acl, auth, tenancy, peering, operator]

about: >-
  The HTTP API of a Praetor agent, which is compatible with Consul's. The manual's reference/http-api.md describes tokens, errors,
  consistency modes and blocking queries.

introduction: |
  Every route of the [HTTP API](http-api.md), which describes what they have in common: tokens, errors, consistency modes and blocking queries.
  [openapi.json](openapi.json) has the same content for tools.

  A `*` marks a parameter or field that a request must have, or that a response always has. A *flag* counts if it is present, whatever its value.
  Each route lists its own statuses, and can also answer with the [common errors](http-api.md#status-codes-and-errors). Permissions apply only if
  [ACLs](../how-to/access-control.md) are enabled. *Filtered* means that the response omits what the token may not read.

parameters:
  dc: string | Datacenter to forward the request to. By default the agent's.
  partition: string | Admin partition. By default the token's, then the agent's.
  ns: string | Namespace. By default the token's, then `default`.
  index: uint64 | Waits until the result's index exceeds this one, from `X-Consul-Index`.
  hash: string | Waits until the result's hash differs from this one, from `X-Consul-ContentHash`.
  wait: duration | Longest time to wait for a change.
  watch: (sse) | Streams each change as a server-sent event.
  epoch: string | The `Epoch` of the previous response to a change query. If it no longer applies, the client has to list again.
  relist: flag | Makes a change query return all rows, with `Full`, where it would answer 410.
  stale: flag | Lets any server answer from its own state, which may be out of date.
  max_stale: duration | Like `stale`, unless the server has not heard from the leader for longer than this.
  consistent: flag | Demands a linearizable read. Excludes `stale` and `cached`.
  cached: flag | Answers from the agent's cache.
  filter: string | Filter expression that each result must match.
  near: string | Sorts by estimated round-trip time from this node. `_agent` is the agent's node.
  node-meta: string[] | Node metadata as `key:value`. All must match.
  tag: string[] | Service tags. All must match.
  peer: string | Reads what was imported from this cluster peer.
  merge-central-config: flag | Merges `proxy-defaults` and `service-defaults` into each proxy's configuration.

headers:
  X-Consul-Index: uint64 | Index of the result, for the next blocking query.
  X-Consul-KnownLeader: boolean | Whether the server that answered knows a leader.
  X-Consul-LastContact: uint64 | Milliseconds since that server heard from the leader.
  X-Consul-Effective-Consistency: string | The mode of the read, `leader`, `consistent` or `stale`.
  X-Consul-Query-Backend: string | Always `blocking-query`.
  X-Consul-Results-Filtered-By-ACLs: boolean | Present if the request has a token and ACLs removed results.
  X-Consul-ContentHash: string | Hash of the result, for the next blocking query.
  X-Consul-Reason: string | Text that explains the result.
  X-Cache: string | Whether the agent's cache answered, `HIT` or `MISS`.
  Age: uint64 | Seconds for which a cached result may have been out of date.
  X-Praetor-Warning: string | Parts of an ACL policy that have no effect.

groups:
  consistency: [stale, max_stale, consistent]
  query: [X-Consul-Index, X-Consul-KnownLeader, X-Consul-LastContact, X-Consul-Query-Backend, X-Consul-Results-Filtered-By-ACLs]

errors:
  "400": The request is malformed. The body is empty if the path has an unprintable character.
  "401": ACLs are disabled.
  "403": The token is unknown or lacks a permission, or the agent's configuration forbids the request.
  "408": The request body did not arrive in time.
  "413": The request body is too large.
  "429": A limit refused the request, or the agent is overloaded. Repeat it after `Retry-After`, or at another agent.
  "500": The request failed, or it is invalid. As in Consul, many validation errors have this status.
  "503": The servers refused the write for now. Try again later.

objects:
  Indexes:
    about: The Raft indexes of a stored object.
    fields:
      CreateIndex!: uint64 | Raft index of its creation.
      ModifyIndex!: uint64 | Raft index of its last change.
  Tenancy:
    about: The owner of an object.
    fields:
      Partition: string | Admin partition. Responses usually omit `default`.
      Namespace: string | Namespace. Responses usually omit `default`.
  QueryMeta:
    about: The response headers of a read, as fields of its body.
    fields:
      Index: uint64 | Index of the result.
      LastContact: uint64 | Nanoseconds since the server heard from the leader.
      KnownLeader: boolean | Whether the server knows a leader.
      ConsistencyLevel: string | The mode of the read.
      NotModified: boolean | Always false.
      Backend: integer | Always 0.
      ResultsFilteredByACLs: boolean | Whether ACLs removed results.
  Created:
    about: The ID of an object that was written.
    fields:
      ID!: string | A UUID.
  Locality:
    about: Where a node or service runs.
    fields:
      Region: string | Region, such as `eu-west-1`.
      Zone: string | Zone within the region.

internal:
  POST /v1/internal/acl/authorize: Check a list of permissions for the request's token
  POST /v1/internal/acl/explain: Explain why a token has or lacks a permission
  GET /v1/internal/ui/nodes: List nodes with their services and checks
  GET /v1/internal/ui/node/{node}: Read a node with its services and checks
  GET /v1/internal/ui/services: Summarise each service and its health
  GET /v1/internal/ui/failing: List the checks that do not pass
  GET /v1/internal/ui/below-minimum: List the services that are below their minimum of healthy instances
  GET /v1/internal/ui/mesh: Read the services of a namespace and the calls between them
  GET /v1/internal/ui/exported-services: List the services exported to a peer
  GET /v1/internal/ui/imported: List the services imported from peers
  GET /v1/internal/ui/catalog-overview: Count nodes, services and checks by health
  GET /v1/internal/ui/gateway-services-nodes/{gateway}: Summarise the services behind a gateway
  GET /v1/internal/ui/gateway-intentions/{gateway}: List the intentions of the services behind a gateway
  GET /v1/internal/ui/service-topology/{service}: Read the upstreams and downstreams of a service
  GET /v1/internal/ui/metrics-proxy/{path}: Forward a query to the configured metrics backend
  GET /v1/internal/rpc/methods: List the names that a rate-limit entry can exclude
  PUT /v1/internal/service-virtual-ip: Assign additional virtual IP addresses to a service
  GET /v1/internal/federation-states: List the federation state of each datacenter
  GET /v1/internal/federation-states/mesh-gateways: List the mesh gateways of each datacenter
  GET /v1/internal/federation-state/{datacenter}: Read the federation state of a datacenter
