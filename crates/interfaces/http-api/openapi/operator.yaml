title: Operating a cluster
about: Raft, autopilot, gossip keys and snapshots. See [servers](../how-to/servers.md) and [backups](../how-to/backup.md).

operations:
  GET /v1/status/leader:
    id: operator_leader
    summary: Read the address of the Raft leader
    scope: [dc]
    responses:
      "200": string | The leader's `host:port`, or empty if there is no leader.
  GET /v1/status/peers:
    id: operator_peers
    summary: List the addresses of the Raft peers
    scope: [dc]
    params:
      voters: flag | Lists only the voters, as this server knows them. Only a server answers, and only without `dc`. Not in Consul.
    responses:
      "200": string[] | Each `host:port`.
  GET /v1/operator/raft/configuration:
    id: operator_raft_configuration
    summary: List the servers in the Raft configuration
    acl: operator:read
    scope: [dc]
    with: [stale]
    responses:
      "200": RaftConfiguration | The configuration.
  DELETE /v1/operator/raft/peer:
    id: operator_remove_peer
    summary: Remove a server from the Raft configuration
    scope: [dc]
    params:
      id: string | The server's node ID. Give either this or `address`.
      address: string | The server's `host:port`.
    responses:
      "200": empty | Done.
  POST /v1/operator/raft/transfer-leader:
    id: operator_transfer_leader
    summary: Hand leadership to another voter
    acl: operator:write
    params:
      id: string | Node ID of the new leader. By default the leader chooses.
    responses:
      "200": LeaderTransfer | Another server leads.
  GET /v1/operator/autopilot/configuration:
    id: operator_get_autopilot
    summary: Read autopilot's settings
    acl: operator:read
    scope: [dc]
    responses:
      "200": AutopilotConfiguration | The settings.
  PUT /v1/operator/autopilot/configuration:
    id: operator_set_autopilot
    summary: Replace autopilot's settings
    acl: operator:write
    scope: [dc]
    params:
      cas: uint64 | Writes only if this is their `ModifyIndex`.
    body: AutopilotConfiguration
    responses:
      "200": boolean | False if `cas` did not match.
  GET /v1/operator/autopilot/health:
    id: operator_autopilot_health
    summary: Report the health of the servers as a status code
    acl: operator:read
    scope: [dc]
    responses:
      "200": AutopilotHealth | All servers are healthy.
      "429": AutopilotHealth + text/plain | A server is unhealthy; or, as text, a rate limit refused the request.
  GET /v1/operator/autopilot/state:
    id: operator_autopilot_state
    summary: Read autopilot's view of the servers
    acl: operator:read
    scope: [dc]
    responses:
      "200": AutopilotState | The state.
  GET /v1/operator/keyring:
    id: operator_list_keys
    summary: List the gossip encryption keys of each pool
    params:
      local-only: boolean | Asks only this datacenter.
      only-partition: &partition string | Only the pool of this partition. Not in Consul.
      partial: flag | Lists the pools that answered, even if others failed. Not in Consul.
    responses:
      "200": Keyring[] | The pools.
  POST /v1/operator/keyring:
    id: operator_install_key
    summary: Install a gossip encryption key on all members
    params: &pool
      only-partition: *partition
    body: GossipKey
    responses: &done
      "200": empty | All members have done so.
  PUT /v1/operator/keyring:
    id: operator_use_key
    summary: Make all members encrypt with an installed key
    params: *pool
    body: GossipKey
    responses: *done
  DELETE /v1/operator/keyring:
    id: operator_remove_key
    summary: Remove a key that is not in use from all members
    params: *pool
    body: GossipKey
    responses: *done
  GET /v1/operator/usage:
    id: operator_usage
    summary: Count nodes, services and instances
    acl: operator:read
    blocking: index
    scope: [dc]
    with: [consistency]
    headers: [query, X-Consul-Effective-Consistency]
    params:
      global: flag | Counts every datacenter.
    responses:
      "200": UsageReport | The counts.
  GET /v1/operator/external-checks:
    id: operator_external_checks
    summary: List the agents that run the checks of external nodes
    about: Not in Consul.
    acl: operator:read
    scope: [dc]
    with: [consistency]
    responses:
      "200": CheckedPartition[] | The partitions that have or had such agents.
  DELETE /v1/operator/external-checks:
    id: operator_release_external_checks
    summary: Stop failing the external checks of a partition that no agent runs
    about: An agent that still runs them undoes this with its next heartbeat. Not in Consul.
    acl: operator:write
    scope: [dc, partition]
    responses:
      "200": boolean | Always true.
  GET /v1/operator/federation:
    id: operator_federation
    summary: Read how a server sees the other datacenters
    about: Not in Consul.
    acl: operator:read
    scope: [dc]
    with: [stale]
    responses:
      "200": Federation | The server's view.
  PUT /v1/operator/federation/primary:
    id: operator_accept_primary
    summary: Accept another cluster as the primary datacenter
    about: The secondary then deletes what that cluster lacks. Not in Consul. See [federation](../how-to/federation.md#rebuild-or-remove-a-datacenter).
    acl: operator:write
    scope: [dc]
    params:
      trust-domain!: string | The trust domain of the new primary.
    responses:
      "200": AcceptedPrimary | The trust domain is stored.
  GET /v1/operator/format:
    id: operator_format
    summary: Read the storage format that limits a rollback
    about: Not in Consul. See [upgrading](../how-to/upgrading.md#roll-back).
    acl: operator:read
    scope: [dc]
    responses:
      "200": FormatReport | The formats.
  GET /v1/operator/doctor:
    id: operator_doctor
    summary: Find out what is wrong
    about: Not in Consul. It needs no leader, and covers all federated datacenters. See [Find out what is wrong](../how-to/troubleshooting.md).
    acl: operator:read, and node:read, service:read and peering:read for findings about those. What the token may not read is listed as unknown
    scope: []
    params:
      skip-config: flag | Do not check the config entries, which is the costliest part.
    responses:
      "200": DoctorReport | The findings, whatever their severity.
  PUT /v1/operator/doctor/pods:
    id: operator_report_pods
    summary: Report the problems of a Kubernetes release's pods
    about: Not in Consul. The release's controller calls it on any server, which shows the report in `doctor` for a minute. A server keeps the reports of 256 releases.
    acl: mesh:write
    scope: [partition]
    body: PodAudit
    responses:
      "200": boolean | Always true.
  GET /v1/operator/migration:
    id: operator_migration
    summary: Read who owns the data during a migration from Consul
    about: Not in Consul. See [Move one host at a time](../how-to/migration-bridge.md).
    acl: operator:read
    scope: [dc]
    responses:
      "200": Migration | The phase, as the leader has it.
  PUT /v1/operator/migration/finish:
    id: operator_finish_migration
    summary: Start to take over from Consul
    about: Not in Consul. The leader goes on after the response. See [Finish](../how-to/migration-bridge.md#finish).
    acl: acl:write
    scope: [dc]
    params:
      allow-loss: flag | Drop the records of Consul that cannot be converted.
    responses:
      "200": Migration | It has started, or there is nothing to finish in this phase.
  GET /v1/operator/top:
    id: operator_top
    summary: List the heaviest callers of each server
    about: Not in Consul. It needs no leader. See [Overload](../how-to/overload.md#find-the-caller).
    acl: operator:read. A token's row needs acl:read, and a name's row service:read or key:read
    scope: [dc]
    responses:
      "200": TopReport | The tables.
  GET /v1/snapshot:
    id: operator_save_snapshot
    summary: Download a snapshot of the servers' state
    acl: acl:write
    scope: [dc]
    with: [stale]
    headers: [query]
    responses:
      "200": application/x-gzip | The archive, which contains all secrets.
  PUT /v1/snapshot:
    id: operator_restore_snapshot
    summary: Replace the servers' state with a snapshot
    about: It also accepts [Consul's snapshots](consul-snapshots.md).
    scope: [dc]
    params:
      allow-loss: boolean | Drops the records of a Consul snapshot that cannot be restored. Not in Consul.
    body: application/octet-stream
    responses:
      "200": application/octet-stream + text/plain | Empty, or a list of the dropped records.

objects:
  RaftConfiguration:
    about: The servers that take part in Raft.
    fields:
      Servers!: RaftServer[] | The servers.
      Index!: uint64 | Raft index of the configuration.
  RaftServer:
    about: A server in the Raft configuration.
    fields:
      ID!: string | Node ID.
      Node!: string | Node name.
      Address!: string | The server's `host:port`.
      Leader!: boolean | Whether it leads.
      Voter!: boolean | Whether it votes.
      ProtocolVersion!: string | Always `3`.
      LastIndex!: uint64 | The server's last log index.
  LeaderTransfer:
    about: The result of a transfer.
    fields:
      Success!: boolean | Always true.
  AutopilotConfiguration:
    about: How the leader adds and removes servers. A field that a request omits gets its default.
    fields:
      CleanupDeadServers: boolean | Removes failed servers.
      LastContactThreshold: duration | Longest silence of a healthy server.
      MaxTrailingLogs: uint64 | Most log entries by which a healthy server may lag.
      MinQuorum: integer | Fewest voters that a cleanup leaves.
      ServerStabilizationTime: duration | How long a new server must be healthy before it votes.
      RedundancyZoneTag: string | Node metadata key that names a server's zone.
      DisableUpgradeMigration: boolean | Turns automated upgrades off.
      UpgradeVersionTag: string | The node metadata key with a server's version in automated upgrades. By default its release.
      CreateIndex: uint64 | Raft index of their creation. Read-only.
      ModifyIndex: uint64 | Raft index of their last change. Read-only.
  AutopilotHealth:
    about: The health of the servers.
    fields:
      Healthy!: &healthy boolean | Whether all servers are healthy.
      FailureTolerance!: &tolerance integer | How many voters can fail without loss of quorum.
      Servers!: ServerHealth[] | The servers.
  ServerFields:
    about: What autopilot knows of a server.
    fields:
      ID!: string | Node ID.
      Name!: string | Node name.
      Address!: string | The server's `host:port`.
      Version!: string | The server's Consul API level.
      Healthy!: boolean | Whether it is healthy.
      StableSince!: time | When `Healthy` last changed, apart from `Disk`.
      Disk: string | What is wrong with its disk, if anything. One of `slow`, `nearly-full`, `full`, `unwritable` and `hung`. Only for the agent's own datacenter.
      LastContact!: duration | Time since it heard from the leader.
      LastTerm!: uint64 | The server's last Raft term.
      LastIndex!: uint64 | The server's last log index.
  ServerHealth:
    about: The health of a server.
    extends: [ServerFields]
    fields:
      SerfStatus!: &gossip string | The server's gossip status, such as `alive`.
      Leader!: boolean | Whether it leads.
      Voter!: boolean | Whether it votes.
  AutopilotState:
    about: Autopilot's view of the servers.
    fields:
      Healthy!: *healthy
      FailureTolerance!: *tolerance
      OptimisticFailureTolerance!: integer | How many servers can fail one after another, if standbys replace them.
      Leader!: string | The leader's node ID.
      Voters!: string[] | Node IDs of the voters.
      ReadReplicas: string[] | Node IDs of the read replicas.
      Servers!: ServerState{} | The servers by node ID.
      RedundancyZones: RedundancyZone{} | The zones by name.
      Upgrade: AutopilotUpgrade | Absent while automated upgrades are idle and have their default settings.
  UpgradeServers:
    about: Node IDs by version and role. An empty list is omitted.
    fields:
      TargetVersionVoters: string[] | Voters with the target version.
      TargetVersionNonVoters: string[] | Non-voters with the target version.
      TargetVersionReadReplicas: string[] | Read replicas with the target version.
      OtherVersionVoters: string[] | Voters with another version.
      OtherVersionNonVoters: string[] | Non-voters with another.
      OtherVersionReadReplicas: string[] | Read replicas with another.
  AutopilotUpgrade:
    about: The state of an automated upgrade.
    extends: [UpgradeServers]
    fields:
      Status!: string | The stage, such as `await-new-voters` or `await-server-removal`.
      TargetVersion!: string | The highest version of a live server.
      RedundancyZones: UpgradeServers{} | The same lists for each zone.
  ServerState:
    about: Autopilot's view of a server.
    extends: [ServerFields]
    fields:
      UpgradeVersion: string | The server's version in automated upgrades. Present with `Upgrade`.
      NodeStatus!: *gossip
      Status!: string | One of `leader`, `voter` and `non-voter`.
      NodeType!: string | The server's role, such as `voter` or `read-replica`.
      ReadReplica!: boolean | Whether it is a read replica.
      RedundancyZone: string | The server's zone.
      Meta!: string{}? | The node's metadata.
  RedundancyZone:
    about: Servers of which one votes.
    fields:
      Servers!: string[] | Node IDs of the zone's servers.
      Voters!: string[] | Node IDs of the zone's voters.
      FailureTolerance!: integer | How many can fail before the zone has no voter.
  GossipKey:
    about: A gossip encryption key.
    fields:
      Key!: base64 | The key, as `praetor keygen` prints it.
  Keyring:
    about: The keys of a gossip pool.
    fields:
      WAN!: boolean | Whether it is the WAN pool.
      Datacenter!: string | The pool's datacenter.
      Partition: string | The pool's partition.
      Segment!: string | Always empty.
      Keys!: integer{} | For each key, how many members have it.
      PrimaryKeys!: integer{} | For each key, how many members encrypt with it.
      NumNodes!: integer | Number of members.
      Messages: string{} | Messages by member.
      Error: string | Why the pool failed, with `partial`.
  UsageReport:
    about: Counts by datacenter.
    extends: [QueryMeta]
    fields:
      Usage!: Usage{} | The counts of each datacenter.
  Usage:
    about: The counts of a datacenter.
    fields:
      Nodes!: integer | Nodes.
      Services!: integer | Service names.
      ServiceInstances!: integer | Service instances.
      ConnectServiceInstances!: integer{} | Instances in the mesh, by kind.
      BillableServiceInstances!: integer | Instances other than proxies, gateways and servers.
  Federation:
    about: How a server sees the other datacenters.
    fields:
      Datacenter!: string | The server's datacenter.
      PrimaryDatacenter!: string | The primary datacenter.
      Node!: string | The server that answered.
      ThroughMeshGateways!: boolean | Whether servers connect through mesh gateways.
      Datacenters!: FederatedDatacenter[] | The datacenters.
      Replication!: Replication[] | What it replicates from the primary.
  FederatedDatacenter:
    about: A datacenter as a server sees it.
    fields:
      Name!: string | The datacenter's name.
      Servers!: integer | Number of known servers.
      Alive!: integer | Number of servers that gossip reports alive.
      Reachable!: boolean | Whether it answers.
      RoundTripMs!: number? | Round-trip time in milliseconds.
      AnsweredMsAgo!: number? | Milliseconds since its last answer.
      LastError!: string | The last error.
      Gateways!: FederationGateway[] | Mesh gateways that lead to it.
  FederationGateway:
    about: A mesh gateway on the way to a datacenter.
    fields:
      Address!: string | The gateway's `host:port`.
      Tier!: string | One of `local`, `remote`, `configured` and `primary`.
      Servers!: integer | Servers whose tunnels it carries.
      Failures!: integer | Consecutive failures.
      WorkedMsAgo!: number? | Milliseconds since it last worked.
      LastError!: string | The last error.
  Replication:
    about: The replication of one kind of data.
    fields:
      Kind!: string | The kind, such as `acl`. The kind `deletions` is listed while those are held.
      Healthy!: boolean | Whether it works.
      Index!: uint64 | Last index of the primary that was replicated.
      LagMs!: number? | Milliseconds since it was last known to be current.
      LastError!: string | The last error.
  AcceptedPrimary:
    about: The outcome of accepting a primary datacenter.
    fields:
      Confirmed!: boolean | Whether the primary has that trust domain. False if it is unreachable or has no CA.
  DoctorReport:
    about: What is wrong, the likely root cause first.
    fields:
      Status!: string | `passing`, `warning`, `critical` or `unknown`.
      Findings!: DoctorFinding[] | One for each kind and datacenter.
      Unknown!: DoctorUnknown[] | What could not be examined.
      Datacenters!: DoctorDatacenter[] | The datacenters that were asked.
  PodAudit:
    about: The result of a controller's last check of its pods.
    fields:
      Cluster: string | The `k8s-cluster-id` in the metadata of the cluster's nodes.
      Release: string | The Helm release, as `namespace/name`.
      Stale: AuditedPods | The pods whose proxy does not follow its configuration.
      Other: AuditedPods | The pods with another problem.
      Unreachable: uint64 | The number of sidecars that did not answer.
  AuditedPods:
    about: The pods with one kind of problem.
    fields:
      Count: uint64 | How many there are.
      Pods: AuditedPod[] | Some of them. The first 10 are kept.
  AuditedPod:
    about: A pod with a problem.
    fields:
      Pod: string | Its Kubernetes namespace and name.
      Namespace: string | Its Consul namespace. A reader needs `service:read` on all of it.
      Message: string | The problem and its remedy. The first 600 characters are kept.
  DoctorFinding:
    about: The problems of one kind in one datacenter.
    fields:
      Kind!: string | A section of the troubleshooting page.
      Severity!: string | `notice`, `warning` or `critical`.
      Datacenter!: string | The datacenter that has the problem.
      Summary!: string | What is wrong.
      Count!: integer | The number of occurrences.
      Occurrences!: DoctorOccurrence[] | The first 10 of them.
      Affects!: string | What does not work because of it.
      NextStep!: string | What to do.
  DoctorOccurrence:
    about: One place that has a problem.
    fields:
      Node!: string | The node; empty for a whole datacenter.
      Partition!: string | The node's partition.
      Evidence!: string | What was seen.
      Seconds!: integer | How long it is known to have lasted.
  DoctorUnknown:
    about: Something that could not be examined.
    fields:
      Datacenter!: string | Its datacenter.
      Subject!: string | What it is.
      Reason!: string | The missing permission or answer.
  DoctorDatacenter:
    about: A datacenter that was asked.
    fields:
      Name!: string | Its name.
      Servers!: integer | Its servers, whether they have answered or not.
      Agents!: integer | Its live agents.
      LastBackupSeconds!: integer? | Time since a snapshot was saved; null if none was since the servers started.
  Migration:
    about: The state of a migration from Consul.
    fields:
      Phase!: string | One of none, refusing, forwarding, finishing, failed and finished.
      Error!: string | Why it has failed, or while it is finishing, why the last attempt did.
  FormatReport:
    about: The storage formats of a datacenter.
    fields:
      Written!: integer? | Highest format on any server's disk; null if a server did not answer.
      Required!: integer | Highest format that the current state needs.
      Servers!: ServerFormat[] | The servers.
      Objects!: FormatRequirement[] | Objects that need a storage format above 1.
  ServerFormat:
    about: The storage formats of a server.
    fields:
      Name!: string | Node name.
      Supported!: integer? | Highest format that it reads.
      Written!: integer? | Highest format on its disk.
      Error!: string | Why a format is unknown.
  FormatRequirement:
    about: Objects that need a format.
    fields:
      Format!: integer | The format.
      Kind!: string | Kind of object.
      Count!: integer | How many there are.
      Names!: string[] | Some of their names.
  TopReport:
    about: The heaviest callers of a datacenter.
    fields:
      Servers!: ServerTop[] | The servers, by name.
  ServerTop:
    about: The heaviest callers of a server. Each table has up to 50 rows, the highest `Load` first. All are null if the server did not answer.
    fields:
      Name!: string | Node name.
      Leader!: boolean | Whether it leads.
      Error!: string | Why it did not answer.
      Seconds!: number? | The time that the counts cover, 5 to 10 s.
      Total!: TopUsage? | All requests.
      Addresses!: TopAddress[]? | By the caller's address.
      Tokens!: TopToken[]? | By token.
      Routes!: TopRoute[]? | By route.
      Names!: TopName[]? | By service or key prefix.
  TopUsage:
    about: What requests have used.
    fields:
      Requests!: uint64 | Requests that have ended.
      Refused!: uint64 | Those among them that a limit refused.
      CPUSeconds!: number | CPU time, without that of sockets and of replication.
      ResponseBytes!: uint64 | Size of the responses.
      Blocked!: uint64 | Blocking queries that are waiting now.
      Load!: uint64 | A weighted sum of the counts, by which rows are ranked.
  TopAddress:
    about: The use by one address.
    extends: [TopUsage]
    fields:
      Address!: string | The caller's IP address. Empty for a Unix socket of the server, and for the server itself.
      Agent!: string | The agent that forwarded the requests, if it is on another host than the caller.
  TopToken:
    about: The use by one token.
    extends: [TopUsage]
    fields:
      AccessorID!: string | Its accessor ID, or `anonymous`, `server` or `unknown`.
  TopRoute:
    about: The use of one route.
    extends: [TopUsage]
    fields:
      Route!: string | An HTTP route, `dns`, `tls` for handshakes, a gRPC service, `rpc:AREA` for an agent's own requests, or `http` or `grpc` for an unknown path.
  TopName:
    about: The use of one service or key prefix.
    extends: [TopUsage]
    fields:
      Kind!: (service,key) | What `Name` is.
      Name!: string | The service, or the first two segments of the keys.
      Partition!: string | Its partition.
      Namespace!: string | Its namespace.
  CheckedPartition:
    about: A partition whose external checks are run by agents.
    fields:
      Partition!: string | The partition's name.
      Checkers!: Checker[] | Agents that run the checks. Without any, the checks turn critical.
      UncheckedNodes: string[] | Up to 100 nodes whose checks nobody runs, because they have neither an agent nor `external-node=true`. Missing with servers before 0.4.0.
  Checker:
    about: An agent that runs external checks.
    fields:
      Node!: string | The agent's node name.
      Checks!: uint64 | The number of checks in its share.
