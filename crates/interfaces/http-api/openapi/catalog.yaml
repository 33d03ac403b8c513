title: Catalog
about: >-
  The catalog is the servers' record of all nodes, services and checks. To register a service that runs beside an agent, use
  [agent services](#agent-services) instead, because an agent overwrites the catalog's entries for its own node.

operations:
  PUT /v1/catalog/register:
    id: catalog_register
    summary: Register or update a node, and optionally a service and checks
    about: Nothing runs the checks that are registered here.
    acl: node:write on the node, service:write on the service
    scope: [partition, ns]
    body: CatalogRegistration
    responses:
      "200": boolean | Always true.
  PUT /v1/catalog/deregister:
    id: catalog_deregister
    summary: Remove a node, a service or a check
    acl: node:write on the node, or service:write on the service
    scope: [partition, ns]
    body: CatalogDeregistration
    responses:
      "200": boolean | Always true.
  GET /v1/catalog/datacenters:
    id: catalog_datacenters
    summary: List the known datacenters
    scope: []
    with: [cached]
    responses:
      "200": string[] | Datacenter names, nearest first.
  GET /v1/catalog/nodes:
    id: catalog_nodes
    summary: List nodes
    acl: filtered by node:read
    scope: [dc, partition]
    with: [filter, near, node-meta, peer]
    responses:
      "200": Node[] | The nodes.
  GET /v1/catalog/services:
    id: catalog_services
    summary: List service names
    acl: filtered by service:read and node:read
    with: [filter, node-meta, peer, cached]
    responses:
      "200": string[]{} | The tags of each service, by its name.
  GET /v1/catalog/service/{service}:
    id: catalog_service
    summary: List the instances of a service, healthy or not
    acl: filtered by service:read and node:read
    with: [tag, filter, near, node-meta, peer, merge-central-config, cached]
    params: &service
      service: string | Service name.
    responses:
      "200": CatalogService[] | The instances; none for an unknown service.
  GET /v1/catalog/connect/{service}:
    id: catalog_connect
    summary: List the instances that accept mesh connections for a service
    acl: filtered by service:read on both the service and its proxy, and by node:read
    with: [tag, filter, near, node-meta, peer, merge-central-config, cached]
    params: *service
    responses:
      "200": CatalogService[] | The service's proxies, terminating gateways and native instances.
  GET /v1/catalog/node/{node}:
    id: catalog_node
    summary: Read a node and its services by ID
    acl: filtered by node:read and service:read
    with: [filter, peer, merge-central-config]
    params: &node
      node: string | Node name or ID.
    responses:
      "200": NodeServiceMap? | Null for an unknown node.
  GET /v1/catalog/node-services/{node}:
    id: catalog_node_services
    summary: Read a node and a list of its services
    acl: filtered by node:read and service:read
    with: [filter, peer, merge-central-config]
    params: *node
    responses:
      "200": NodeServiceList | Both fields are null for an unknown node.
  GET /v1/catalog/gateway-services/{gateway}:
    id: catalog_gateway_services
    summary: List the services of an ingress, terminating or API gateway
    acl: service:read on the gateway; filtered by service:read
    params:
      gateway: string | Service name of the gateway.
    responses:
      "200": GatewayService[] | The services.

objects:
  Node:
    about: A machine in the catalog.
    extends: [Indexes]
    fields:
      ID!: string | A UUID, or empty.
      Node!: string | Node name.
      Address!: string | IP address or host name.
      Datacenter!: string | The node's datacenter.
      TaggedAddresses!: string{}? | Further addresses, such as `lan` and `wan`.
      Meta!: string{}? | Metadata.
      Locality: Locality | Where it runs.
      Partition: string | Admin partition, unless it is `default`.
      PeerName: string | The peer that it was imported from.
  ServiceFields:
    about: Fields common to all forms of a service instance.
    extends: [Tenancy]
    fields:
      Kind: string | Empty, `connect-proxy`, `mesh-gateway`, `terminating-gateway`, `ingress-gateway` or `api-gateway`.
      Tags: string[]? | Tags.
      Address: string | The instance's address. If empty, clients use the node's.
      Port: integer | The instance's port, or the default one of `Ports`.
      Ports: ServicePort[] | Named ports.
      SocketPath: string | Unix socket, instead of an address and a port.
      TaggedAddresses: ServiceAddress{} | Further addresses, such as `wan` and `virtual`.
      Meta: string{}? | Metadata.
      Weights: Weights | Weights for load balancing.
      EnableTagOverride: boolean | Whether tags that are changed in the catalog override the agent's.
      MinHealthPercent: integer | While a smaller share of the service is healthy, DNS and prepared queries return this instance despite failing checks. Not in Consul.
      Locality: Locality | Where it runs.
      Proxy: Proxy | Configuration of a proxy or gateway.
      Connect: ServiceConnect | How it takes part in the mesh.
  Service:
    about: A service instance in the catalog.
    extends: [ServiceFields]
    fields:
      ID: string | Unique on its node. By default the service name.
      Service: string | Service name.
      PeerName: string | The peer that it was imported from.
      CreateIndex: uint64 | Raft index of its creation.
      ModifyIndex: uint64 | Raft index of its last change.
  ServicePort:
    about: A named port.
    fields:
      Name!: string | The port's name.
      Port!: integer | The port's number.
      Default: boolean | True for exactly one port of a service.
  ServiceAddress:
    about: An address with a port.
    fields:
      Address: string | IP address or host name.
      Port: integer | Port.
  Weights:
    about: The weight of an instance in SRV records and proxies, by its health.
    fields:
      Passing: integer | While all checks pass.
      Warning: integer | While a check warns.
  ServiceConnect:
    about: How an instance takes part in the mesh.
    fields:
      Native: boolean | Whether it speaks the mesh's mutual TLS itself.
      PeerMeta: PeerMeta | Only on imported proxies.
  PeerMeta:
    about: How to reach an imported service.
    fields:
      SNI: string[] | TLS server names.
      SpiffeID: string[] | Identities that its certificates may have.
      Protocol: string | The service's protocol.
  CatalogService:
    about: A service instance with its node.
    extends: [Tenancy, Indexes]
    fields:
      ID!: string | Node ID.
      Node!: string | Node name.
      Address!: string | The node's address.
      Datacenter!: string | The node's datacenter.
      TaggedAddresses!: string{}? | The node's further addresses.
      NodeMeta!: string{}? | The node's metadata.
      ServiceKind!: string | Empty, or the kind of proxy or gateway.
      ServiceID!: string | Instance ID.
      ServiceName!: string | Service name.
      ServiceTags!: string[] | Tags.
      ServiceAddress!: string | The instance's address. If empty, use `Address`.
      ServiceTaggedAddresses: ServiceAddress{} | The instance's further addresses.
      ServicePort!: integer | Port.
      ServicePorts: ServicePort[] | Named ports.
      ServiceSocketPath!: string | Unix socket.
      ServiceWeights!: Weights | Weights for load balancing.
      ServiceMeta!: string{} | The instance's metadata.
      ServiceEnableTagOverride!: boolean | Whether tags that are changed in the catalog override the agent's.
      ServiceMinHealthPercent: integer | The instance's `MinHealthPercent`. Not in Consul.
      ServiceProxy!: Proxy | Configuration of a proxy or gateway.
      ServiceConnect!: ServiceConnect | How it takes part in the mesh.
      ServiceLocality!: Locality? | Where it runs.
      PeerName: string | The peer that it was imported from.
  NodeServiceMap:
    about: A node and its services.
    fields:
      Node!: Node | The node.
      Services!: Service{} | The node's instances by ID.
  NodeServiceList:
    about: A node and its services.
    fields:
      Node!: Node? | The node.
      Services!: Service[]? | The node's instances.
  ServiceName:
    about: The full name of a service.
    extends: [Tenancy]
    fields:
      Name!: string | Service name.
  GatewayService:
    about: A service that a gateway serves.
    extends: [Indexes]
    fields:
      Gateway!: ServiceName | The gateway.
      Service!: ServiceName | The service.
      GatewayKind!: string | The gateway's kind.
      Port: integer | Port of the ingress listener.
      Protocol: string | Protocol of the ingress listener.
      Hosts: string[] | Host names that the ingress listener accepts.
      CAFile: string | CA with which a terminating gateway verifies the service.
      CertFile: string | The terminating gateway's client certificate.
      KeyFile: string | The key of that certificate.
      SNI: string | TLS server name that the terminating gateway sends.
      FromWildcard: boolean | Whether a `*` in the gateway's config entry matched it.
      ServiceKind: string | Whether it is a `service` or a `destination`.
      AutoHostRewrite: boolean | Whether the gateway rewrites the `Host` header.
  CatalogRegistration:
    about: A node to write, with a service and checks.
    extends: [Tenancy]
    fields:
      Node!: string | Node name.
      Address: string | The node's address. Required without `SkipNodeUpdate`.
      ID: string | The node's UUID.
      Datacenter: string | Datacenter to write to. By default the agent's.
      TaggedAddresses: string{} | The node's further addresses.
      NodeMeta: string{} | The node's metadata.
      Locality: Locality | Where the node runs.
      Service: Service | A service instance.
      Check: CatalogCheck | A check.
      Checks: CatalogCheck[] | Several checks.
      SkipNodeUpdate: boolean | Leaves an existing node unchanged.
  CatalogCheck:
    about: A check to write to the catalog.
    extends: [Tenancy]
    fields:
      Node: string | Node name.
      CheckID: string | Unique on its node. By default `Name`.
      Name: string | Display name.
      Status: (passing,warning,critical) | By default `critical`.
      Notes: string | Free-form text.
      Output: string | Result of the last run.
      ServiceID: string | The instance that it checks; empty for the node.
      Type: string | Kind of check, such as `http`.
      Definition: CheckProbe | How an external monitor should run it.
      ModifyIndex: uint64 | Expected index, for `cas` in a transaction.
  CatalogDeregistration:
    about: What to remove. Without `ServiceID` and `CheckID`, it is the node and everything on it.
    extends: [Tenancy]
    fields:
      Node!: string | Node name.
      ServiceID: string | Removes this instance and its checks.
      CheckID: string | Removes this check.
      Datacenter: string | Datacenter to write to. By default the agent's.
