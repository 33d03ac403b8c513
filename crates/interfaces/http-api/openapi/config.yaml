title: Config entries
about: >-
  [Config entries](config-entries.md) configure the mesh. Their permissions depend on the kind: `service` for the entries of one service,
  `intention` for `service-intentions`, `operator` for `control-plane-request-limit`, and `mesh` for the rest. Reading a gateway's entry needs
  `service:read`, and anyone may read `proxy-defaults`, `mesh` and `sameness-group`.

operations:
  PUT /v1/config:
    id: config_put
    summary: Create or replace a config entry
    acl: service:write, intention:write, mesh:write or operator:write, by kind
    params:
      cas: uint64 | Writes only if this is the entry's `ModifyIndex`. With 0, only if the entry does not exist.
    body: ConfigEntry
    responses:
      "200": boolean | False if `cas` did not match.
  GET /v1/config/{kind}:
    id: config_list
    summary: List the config entries of a kind
    about: Only `service-defaults` can be filtered. `ns=*` reads all namespaces.
    acl: filtered by service:read, intention:read, mesh:read or operator:read, by kind
    with: [filter]
    params:
      kind: &kind string | Kind, such as `service-defaults`.
    responses:
      "200": ConfigEntry[] | The entries.
  GET /v1/config/{kind}/{name}:
    id: config_get
    summary: Read a config entry
    acl: service:read, intention:read, mesh:read or operator:read, by kind
    params:
      kind: *kind
      name: string | Entry name.
    responses:
      "200": ConfigEntry | The entry.
      "404": text/plain | There is no such entry.
  DELETE /v1/config/{kind}/{name}:
    id: config_delete
    summary: Delete a config entry
    acl: service:write, intention:write, mesh:write or operator:write, by kind
    params:
      kind: *kind
      name: string | Entry name.
      cas: uint64 | Deletes only if this is the entry's `ModifyIndex`.
    responses:
      "200": any | With `cas`, a boolean that says whether it matched. Otherwise `{}`.
      "404": text/plain | The path has no name.
  GET /v1/config-check:
    id: config_check
    summary: List the problems of the partition's config entries
    acl: filtered by the read permissions of entries, service:read and node:read
    responses:
      "200": ConfigCheck | The problems.
  POST /v1/config-plan:
    id: config_plan
    summary: Preview writing and deleting config entries
    about: Writes nothing. See [Plan a change](../how-to/config-plan.md).
    acl: the read permission of each entry; otherwise filtered
    params:
      changes-only: flag | Compares neither problems nor calls, and leaves those lists empty. Reads from the primary datacenter if all entries are replicated from there.
    body: ConfigPlanRequest
    responses:
      "200": ConfigPlan | The plan.
  PUT /v1/config-txn:
    id: config_txn
    summary: Write and delete config entries at once
    about: All changes are applied, or none. Not in Consul. See [Write several entries](../how-to/config-plan.md#write-several-entries).
    acl: the write permission of each entry
    params:
      cas: flag | Each item's `ModifyIndex` must be that of the stored entry. Without one, the entry must not exist.
    body: ConfigPlanRequest
    responses:
      "200": boolean | Always true.
      "409": text/plain | An entry has another `ModifyIndex`.
      "501": text/plain | The entries can only be written one by one, because a server is older or they belong to two datacenters.

objects:
  ConfigCheck:
    about: The problems of config entries.
    fields:
      Problems!: ConfigProblem[] | By entry.
      FilteredByACLs!: &filtered boolean | Whether ACLs may have hidden entries or services.
  ConfigProblem:
    about: A mistake in a config entry.
    fields:
      Problem!: string | The problem's class, such as `missing-target`.
      Entry!: &label string | `KIND/NAME`, with the partition and namespace before the name unless they are the default ones.
      Field!: string | The path of the field; empty for the whole entry.
      Message!: string | What is wrong.
  ConfigPlanRequest:
    about: A set of changes.
    fields:
      Entries: ConfigEntry[]? | Entries to write.
      Delete: ConfigEntryBase[]? | Entries to delete.
  ConfigPlan:
    about: What a set of entries would change.
    fields:
      Changes!: ConfigChange[] | In an order that the servers accept. Refused ones come last, and the rest of the plan is without them.
      NewProblems!: ConfigProblem[] | Problems that would appear.
      ResolvedProblems!: ConfigProblem[] | Problems that would disappear.
      Calls!: ConfigCall[] | Calls with another outcome.
      Truncated!: boolean | Whether more calls change than are listed.
      FilteredByACLs!: *filtered
  ConfigChange:
    about: What would happen to one entry.
    fields:
      Entry!: *label
      Position!: integer | The entry's position in the request. Deletions count after the entries.
      Action!: (create,update,delete,none) | The kind of change.
      ModifyIndex!: uint64 | `ModifyIndex` of the stored entry, or 0.
      Fields!: object[] | The values that differ, each with `Path`, `Before` and `After`.
      Error!: string | Why the servers would refuse it; empty if they would not.
      NeedsOneWrite!: boolean | Whether the servers accept it only together with other changes.
      Writable!: boolean | Whether the token may write the entry.
  ConfigCall:
    about: Requests of one service whose outcome would change.
    fields:
      Source!: string | The service or gateway that sends the requests.
      Destination!: string | The upstream, or `HOST:PORT` of an API gateway.
      Request!: string | The next four fields as text; empty for all requests.
      Path!: string | Request path. A trailing `*` makes it a prefix.
      ExceptPaths!: string[] | Excluded paths below `Path`.
      Methods!: string[] | Request methods, or empty for all.
      ExceptMethods!: string[] | Methods that are not included.
      Change!: string | The first of `Effects`.
      Effects!: string[] | Any of `denied`, `allowed`, `rerouted` and `conditions`.
      MayFailMeanwhile!: boolean | Whether requests may be denied while only the caller's or only the callee's proxy has the change.
      Before!: ConfigOutcome[] | Outcomes before the change. Empty without a route.
      After!: ConfigOutcome[] | Outcomes after the change. Empty without a route.
  ConfigOutcome:
    about: What happens to a share of the requests.
    fields:
      Target!: string | Destination of the requests, with any condition for reaching it.
      Alternative!: boolean | Whether the target depends on a condition, such as a header or a failover.
      Percent!: number | Percentage of the requests.
      Access!: (allowed,denied,conditional,unknown) | Whether the target accepts the requests.
  ConfigEntryBase:
    about: Fields common to all kinds of config entry.
    extends: [Tenancy]
    fields:
      Kind!: string | The kind.
      Name: string | Entry name.
      Meta: string{}? | Metadata.
      Hash: any | An unsigned 64-bit integer that changes with the content. Ignored in requests.
      CreateIndex: uint64 | Raft index of its creation. Ignored in requests.
      ModifyIndex: uint64 | Raft index of its last change. Ignored in requests, except by `/v1/config-txn?cas`.
