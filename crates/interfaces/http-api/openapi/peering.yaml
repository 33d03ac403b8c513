title: Peering and exports
about: >-
  [Cluster peering](../how-to/peering.md) connects independent clusters. An `exported-services` config entry, or the resources below
  `/api/multicluster/v2`, say which services peers and other partitions may use.

operations:
  POST /v1/peering/token:
    id: peering_generate_token
    summary: Create a token with which another cluster can peer with this one
    acl: peering:write
    scope: [partition]
    body: PeeringTokenRequest
    responses:
      "200": PeeringToken | The token.
  POST /v1/peering/establish:
    id: peering_establish
    summary: Peer with the cluster that created a token
    acl: peering:write
    scope: [partition]
    body: PeeringEstablishRequest
    responses:
      "200": object | Always `{}`.
  GET /v1/peerings:
    id: peering_list
    summary: List peerings
    acl: peering:read
    blocking: index
    scope: [partition]
    headers: [query]
    responses:
      "200": Peering[] | The peerings.
  GET /v1/peering/{name}:
    id: peering_get
    summary: Read a peering
    acl: peering:read
    blocking: index
    scope: [partition]
    headers: [query]
    params: &name
      name: string | Peer name.
    responses:
      "200": Peering | The peering.
      "404": text/plain | There is no such peering.
  DELETE /v1/peering/{name}:
    id: peering_delete
    summary: Delete a peering and what was imported through it
    acl: peering:write
    scope: [partition]
    params: *name
    responses:
      "200": empty | The deletion has begun.
  GET /v1/exported-services:
    id: peering_exported_services
    summary: List the services that a partition exports
    acl: mesh:read
    blocking: index
    scope: [dc, partition]
    with: [filter, consistency]
    headers: [query]
    responses:
      "200": ExportedService[] | The services, with wildcards and sameness groups expanded.
  GET /v1/imported-services:
    id: peering_imported_services
    summary: List the services that peers and other partitions export to a partition
    acl: filtered, unless the token has mesh:read, service:write on any service, or service:read on all services
    blocking: index
    scope: [dc, partition]
    with: [filter, consistency]
    headers: [query]
    responses:
      "200": ImportedService[] | The services.
  GET /api/multicluster/v2/{kind}:
    id: peering_list_resources
    summary: List export resources
    acl: mesh:read
    params:
      kind: &kind (exportedservices,namespaceexportedservices,partitionexportedservices) | Whether it exports named services, a namespace or a partition.
      name_prefix: string | Only names with this prefix.
    responses:
      "200": ExportResourceList | The resources.
      "404": &no_kind text/plain | There is no such kind.
  GET /api/multicluster/v2/{kind}/{name}:
    id: peering_get_resource
    summary: Read an export resource
    acl: mesh:read
    params:
      kind: *kind
      name: &resource string | Resource name.
    responses:
      "200": ExportResource | The resource.
      "404": text/plain | There is no such kind or resource.
  PUT /api/multicluster/v2/{kind}/{name}:
    id: peering_put_resource
    summary: Create or replace an export resource
    acl: mesh:write
    params: &versioned
      kind: *kind
      name: *resource
      version: string | Only if this is the resource's version.
    body: ExportResource
    responses:
      "200": ExportResource | The resource as it was stored.
      "404": *no_kind
      "409": &conflict text/plain | The version does not match, or other writes kept interfering.
  DELETE /api/multicluster/v2/{kind}/{name}:
    id: peering_delete_resource
    summary: Delete an export resource
    acl: mesh:write
    params: *versioned
    responses:
      "204": empty | Done.
      "404": *no_kind
      "409": *conflict

objects:
  PeeringRequest:
    about: Fields common to the requests of both sides of a peering.
    fields:
      PeerName!: string | Local name for the other cluster.
      Partition: string | The local partition.
      Meta: string{} | Metadata.
  PeeringTokenRequest:
    about: A peering to offer.
    extends: [PeeringRequest]
    fields:
      ServerExternalAddresses: string[] | Addresses for the peer to dial instead of the servers' own.
  PeeringToken:
    about: A peering token.
    fields:
      PeeringToken!: string | The token, which is a secret.
  PeeringEstablishRequest:
    about: A peering to accept.
    extends: [PeeringRequest, PeeringToken]
  Peering:
    about: A connection to another cluster.
    extends: [Indexes]
    fields:
      ID!: string | A UUID.
      Name!: string | Local name for the peer.
      Partition: string | The local partition, unless it is `default`.
      State!: string | One of `PENDING`, `ESTABLISHING`, `ACTIVE`, `FAILING`, `DELETING` and `TERMINATED`.
      Meta: string{} | Metadata.
      DeletedAt: time | When its deletion began.
      PeerID: string | The peer's ID for this peering.
      PeerCAPems: string[] | The peer's CA certificates.
      PeerServerName: string | TLS server name of the peer's servers.
      PeerServerAddresses: string[] | Addresses of the peer's servers.
      ManualServerAddresses: string[] | The external addresses in the token.
      StreamStatus!: PeeringStream | The state of replication.
      Remote!: PeeringRemote | Where the peer is.
  PeeringStream:
    about: The state of replication with a peer.
    fields:
      ImportedServices!: string[]? | Services that the peer exports.
      ExportedServices!: string[]? | Services that are exported to the peer.
      LastHeartbeat!: time? | Last heartbeat from the peer.
      LastReceive!: time? | Last message from the peer.
      LastSend!: time? | Last message to the peer.
      LastError: PeeringError | The last failure. Not in Consul.
  PeeringError:
    about: A failure of a peering's stream.
    fields:
      Message!: string | What failed.
      Remedy!: string | What to do.
      Time!: time | When it failed.
  PeeringRemote:
    about: Where a peer is.
    fields:
      Partition!: string | The peer's partition.
      Datacenter!: string | The peer's datacenter.
      Locality: Locality | The peer's region and zone.
  ExportedService:
    about: An exported service.
    extends: [Tenancy]
    fields:
      Service!: string | Service name.
      Consumers!: ExportConsumers | Who may use it.
  ExportConsumers:
    about: Who may use an exported service.
    fields:
      Peers: string[] | Cluster peers.
      Partitions: string[] | Local partitions.
  ImportedService:
    about: An imported service.
    extends: [Tenancy]
    fields:
      Service!: string | Service name.
      SourcePeer: string | The peer that exports it.
      SourcePartition: string | The partition that exports it.
  ExportResourceList:
    about: Export resources.
    fields:
      resources!: ExportResource[] | The resources.
  ExportResource:
    about: Exports as a named resource.
    fields:
      data!: ExportData | What is exported to whom.
      metadata: string{} | Metadata.
      id: ResourceId | The resource's identity. Read-only.
      version: string | Changes with each write. Read-only.
      generation: string | Changes with each write. Read-only.
  ExportData:
    about: What is exported to whom.
    fields:
      services: string[] | Service names. Only for `exportedservices`, which requires them.
      consumers: ResourceConsumer[] | Who may use them.
  ResourceConsumer:
    about: One consumer. Set exactly one field.
    fields:
      peer: string | A cluster peer.
      partition: string | A local partition.
      samenessGroup: string | A sameness group.
  ResourceId:
    about: The identity of a resource.
    fields:
      name!: string | Resource name.
      uid!: string | A UUID.
      tenancy!: string{} | The resource's `partition` and `namespace`.
      type!: string{} | The resource's `group`, `groupVersion` and `kind`.
