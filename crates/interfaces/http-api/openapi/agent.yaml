title: The agent
about: The agent that receives the request, and its view of the gossip pools.

operations:
  GET /v1/agent/self:
    id: agent_self
    summary: Read the agent's configuration and state
    scope: []
    responses:
      "200": AgentSelf | The agent.
  GET /v1/agent/version:
    id: agent_version
    summary: Read the agent's build
    scope: []
    responses:
      "200": AgentVersion | The build.
  GET /v1/openapi.json:
    id: agent_openapi
    summary: Read the OpenAPI description of this API
    about: Not in Consul.
    responses:
      "200": object | An OpenAPI 3.1 document.
  GET /v1/agent/host:
    id: agent_host
    summary: Read facts about the agent's machine
    scope: []
    responses:
      "200": Host | The machine.
  GET /v1/agent/members:
    id: agent_members
    summary: List the members of a gossip pool
    acl: filtered by node:read
    scope: [partition]
    with: [filter]
    headers: [X-Consul-Results-Filtered-By-ACLs]
    params:
      wan: flag | Lists the WAN pool. Needs a value, such as `wan=true`.
    responses:
      "200": Member[]? | The members; null if the agent is not in that pool.
  PUT /v1/agent/join/{address}:
    id: agent_join
    summary: Join the gossip pool of another agent
    scope: []
    params:
      address: string | Host to join, optionally with the gossip port.
      wan: flag | Joins the WAN pool. Needs a value, such as `wan=true`.
    responses:
      "200": empty | The agent has joined.
  PUT /v1/agent/leave:
    id: agent_leave
    summary: Leave the cluster gracefully and stop the agent
    scope: []
    responses:
      "200": empty | The agent is stopping.
  PUT /v1/agent/force-leave/{node}:
    id: agent_force_leave
    summary: Mark a failed member as left
    scope: [partition]
    params:
      node: string | Member name.
      prune: flag | Removes it from the member list at once.
      wan: flag | Only in the WAN pool.
    responses:
      "200": empty | Done.
  PUT /v1/agent/reload:
    id: agent_reload
    summary: Reload the configuration files
    scope: []
    responses:
      "200": empty | The reloadable settings are in effect.
  PUT /v1/agent/maintenance:
    id: agent_maintenance
    summary: Start or end maintenance of the node
    about: Maintenance adds a critical check, which removes all the node's services from DNS and from passing results.
    scope: []
    params:
      enable!: boolean | True starts maintenance, and false ends it.
      reason: string | Text for the check's notes.
    responses:
      "200": empty | Done.
  PUT /v1/agent/token/{kind}:
    id: agent_set_token
    summary: Set one of the agent's own ACL tokens
    scope: []
    params:
      kind: (default,agent,agent_recovery,replication,config_file_service_registration,dns) | Which of `acl.tokens` to set.
    body: AgentToken
    responses:
      "200": empty | The agent uses the token.
      "401": text/plain | ACLs are disabled.
      "404": text/plain | There is no such kind.
  GET /v1/agent/metrics:
    id: agent_metrics
    summary: Read the agent's metrics
    scope: []
    headers: [X-Consul-Reason]
    params:
      format: (prometheus) | Returns Prometheus' text format; an empty body without `telemetry.prometheus_retention_time`.
    responses:
      "200": Metrics + text/plain | The [metrics](metrics.md).
  GET /v1/agent/metrics/stream:
    id: agent_metrics_stream
    summary: Stream the agent's metrics
    scope: []
    responses:
      "200": Metrics | One such object for each interval, until the client disconnects.
  GET /v1/agent/monitor:
    id: agent_monitor
    summary: Stream the agent's log
    scope: []
    params:
      loglevel: (trace,debug,info,warn,error) | Lowest level. By default `info`.
      logjson: flag | Writes each line as JSON.
    responses:
      "200": text/plain | Log lines, until the client disconnects.

objects:
  AgentSelf:
    about: An agent's configuration and state.
    fields:
      Config!: AgentConfig | The agent's identity.
      DebugConfig!: object | All its settings, without secrets. The keys can change in any release.
      Coord!: Coordinate? | The agent's network coordinate.
      Member!: Member? | The agent's entry in the LAN pool.
      Stats!: string{}{} | Statistics by subsystem, such as `raft`.
      Meta!: string{} | The node's metadata.
      xDS: AgentXds | The agent's xDS service for Envoy, if a gRPC port is open.
  AgentConfig:
    about: An agent's identity.
    fields:
      Datacenter!: string | The agent's datacenter.
      PrimaryDatacenter!: string | The primary datacenter.
      NodeName!: string | Node name.
      NodeID!: string | Node ID.
      Partition: string | Admin partition, unless it is `default`.
      Server!: boolean | Whether it is a server.
      Version!: string | The Consul API level.
      Revision!: string | Praetor's version.
      BuildDate!: string | When it was built.
  AgentXds:
    about: Where and to whom an agent serves xDS.
    fields:
      SupportedProxies!: string[]{} | Supported versions by proxy.
      Port!: integer | The TLS port if there is one, else the plaintext port.
      Ports!: integer{} | The ports `Plaintext` and `TLS`.
  AgentVersion:
    about: An agent's build.
    fields:
      HumanVersion!: string | The Consul API level.
      SHA!: string | The revision.
      BuildDate!: string | When it was built.
      FIPS!: string | Always empty.
  AgentToken:
    about: A token for the agent.
    fields:
      Token!: string | The token's secret. Empty removes the token.
  Member:
    about: A member of a gossip pool.
    fields:
      Name!: string | Node name. In the WAN pool, a dot and the datacenter follow.
      Addr!: string | Gossip address.
      Port!: integer | Gossip port.
      Tags!: string{} | Gossip tags, such as `role` and `dc`.
      Status!: integer | 1 is alive, 2 leaving, 3 left and 4 failed.
      ProtocolMin!: &fixed integer | A constant, for Consul's clients.
      ProtocolMax!: *fixed
      ProtocolCur!: *fixed
      DelegateMin!: *fixed
      DelegateMax!: *fixed
      DelegateCur!: *fixed
  Host:
    about: Facts about a machine, for diagnostics. The keys within each part depend on the platform.
    fields:
      Host!: object? | Host name, operating system, kernel and uptime.
      CPU!: object[]? | Model and speed of each processor.
      Memory!: number{}? | Memory use, such as `total` and `available` bytes.
      Disk!: object? | Use of the root file system.
      CollectionTime!: integer | Nanoseconds since 1970.
      Errors!: string[]? | Errors from collecting this information.
  Metrics:
    about: The metrics of one interval.
    fields:
      Timestamp!: string | Start of the interval.
      Gauges!: Gauge[] | Current values.
      Counters!: Sample[] | Counted events.
      Samples!: Sample[] | Timings and sizes.
      Points!: object[] | Always empty.
  Gauge:
    about: A current value.
    fields:
      Name!: string | Metric name.
      Value!: number | The value.
      Labels!: string{} | Labels.
  Sample:
    about: The values that a metric recorded in an interval.
    fields:
      Name!: string | Metric name.
      Count!: integer | Number of values.
      Rate!: number | Sum of the values per second.
      Sum!: number | Sum of the values.
      Min!: number | Smallest value.
      Max!: number | Largest value.
      Mean!: number | Mean of the values.
      Stddev!: number | Standard deviation of the values.
      Labels!: string{} | Labels.
