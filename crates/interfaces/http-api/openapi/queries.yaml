title: Prepared queries
about: A [prepared query](../how-to/prepared-queries.md) is a stored service lookup, which can fail over to other datacenters.

operations:
  POST /v1/query:
    id: query_create
    summary: Create a prepared query
    acl: query:write on its name
    scope: [dc]
    params:
      keep-id: flag | Stores it under the `ID` in the body. Needs `acl:write`. Not in Consul.
    body: PreparedQuery
    responses:
      "200": Created | The query's ID.
  GET /v1/query:
    id: query_list
    summary: List prepared queries
    acl: filtered by query:read
    scope: [dc]
    responses:
      "200": PreparedQuery[] | The queries.
  GET /v1/query/{id}:
    id: query_get
    summary: Read a prepared query
    acl: query:read on its name
    scope: [dc]
    params: &id
      id: string | Query ID.
    responses:
      "200": PreparedQuery[] | The query, as a list of one.
      "404": &unknown text/plain | There is no such query.
  PUT /v1/query/{id}:
    id: query_update
    summary: Replace a prepared query
    acl: query:write on its old and new name
    scope: [dc]
    params: *id
    body: PreparedQuery
    responses:
      "200": empty | Done.
  DELETE /v1/query/{id}:
    id: query_delete
    summary: Delete a prepared query
    acl: query:write on its name
    scope: [dc]
    params: *id
    responses:
      "200": empty | Done.
  GET /v1/query/{id}/execute:
    id: query_execute
    summary: Run a prepared query
    acl: filtered by service:read and node:read, with the query's token if it has one
    blocking: never
    scope: [dc]
    params:
      id: &name string | Query ID or name, or a name that a template matches.
      near: string | Sorts by round-trip time from this node, from `_agent`, or from the client's `_ip`.
      limit: integer | Most instances to return.
      connect: boolean | Returns the instances that accept mesh connections.
    responses:
      "200": QueryResult | The healthy instances.
      "404": *unknown
  GET /v1/query/{id}/explain:
    id: query_explain
    summary: Show the query that a name resolves to, with its template filled in
    acl: query:read on its name; acl:write for a plain query without a name
    blocking: never
    scope: [dc]
    params:
      id: *name
    responses:
      "200": QueryExplanation | The query.
      "404": *unknown

objects:
  PreparedQuery:
    about: A stored service lookup.
    fields:
      ID: string | A UUID, which the server assigns.
      Name: string | Name by which it can be run, or the prefix that a template matches. A plain query without one needs a `Session`.
      Service!: QueryService | The service lookup to run.
      Template: QueryTemplate | Makes it match many names.
      DNS: QueryDns | Settings for DNS answers.
      Session: string | A session whose end deletes the query.
      Token: string | ACL token with which it runs. Hidden from readers without `acl:write`.
      CreateIndex: uint64 | Raft index of its creation.
      ModifyIndex: uint64 | Raft index of its last change.
  QueryService:
    about: What a prepared query looks up.
    extends: [Tenancy]
    fields:
      Service!: string | Service name.
      Tags: string[]? | Tags that an instance must have, or with a leading `!` must lack.
      NodeMeta: string{}? | Metadata that its node must have.
      ServiceMeta: string{}? | Metadata that it must have.
      OnlyPassing: boolean | Also omits instances with a warning.
      IgnoreCheckIDs: string[]? | Checks that do not count.
      Near: string | Default for the `near` parameter.
      Connect: boolean | Looks up the instances that accept mesh connections.
      Peer: string | Looks in this cluster peer.
      SamenessGroup: string | Looks in the members of this sameness group.
      Failover: QueryFailover | Where to look if no instance is healthy.
  QueryFailover:
    about: Where a prepared query looks next.
    fields:
      NearestN: integer | Tries this many datacenters, nearest first.
      Datacenters: string[]? | Then tries these, in order.
      Targets: QueryTarget[]? | Tries these instead, in order.
  QueryTarget:
    about: One place to fail over to.
    extends: [Tenancy]
    fields:
      Datacenter: string | A federated datacenter.
      Peer: string | A cluster peer.
  QueryTemplate:
    about: How a template matches names.
    fields:
      Type: string | Either `name_prefix_match`, or empty for a plain query.
      Regexp: string | Regular expression whose groups `${match(N)}` inserts.
      RemoveEmptyTags: boolean | Drops tags that are empty once filled in.
  QueryDns:
    about: Settings for DNS answers.
    fields:
      TTL: duration | TTL of the records, or empty.
  QueryResult:
    about: What a prepared query found.
    extends: [QueryMeta]
    fields:
      Service!: string | Service name.
      Namespace: string | The service's namespace.
      Nodes!: ServiceHealth[]? | The instances.
      DNS!: QueryDns | Settings for DNS answers.
      Datacenter!: string | The datacenter that answered.
      PeerName!: string | The peer that answered.
      Failovers!: integer | How many other places were tried.
  QueryExplanation:
    about: The query that a name resolves to.
    extends: [QueryMeta]
    fields:
      Query!: PreparedQuery | The query.
