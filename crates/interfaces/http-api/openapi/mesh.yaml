title: Service mesh
about: Certificates, routing and proxy configuration. The `connect` routes answer 500 if `connect.enabled` is false.

operations:
  GET /v1/connect/ca/roots:
    id: mesh_roots
    summary: List the root certificates of the mesh CA
    acl: none
    scope: [dc]
    params:
      pem: boolean | Returns the certificates as one PEM file.
    responses:
      "200": CARoots + application/pem-certificate-chain | The roots.
  GET /v1/connect/ca/configuration:
    id: mesh_get_ca_configuration
    summary: Read the configuration of the mesh CA
    acl: operator:write
    scope: [dc]
    responses:
      "200": CAConfiguration | The configuration.
  PUT /v1/connect/ca/configuration:
    id: mesh_set_ca_configuration
    summary: Configure the mesh CA
    about: A new provider or key rotates the root.
    acl: operator:write
    scope: [dc]
    body: CAConfiguration
    responses:
      "200": empty | Done.
  GET /v1/agent/connect/ca/roots:
    id: mesh_agent_roots
    summary: List the root certificates from the agent's cache
    acl: none
    blocking: index
    scope: []
    headers: [X-Cache, Age]
    responses:
      "200": CARoots | The roots.
  GET /v1/agent/connect/ca/leaf/{service}:
    id: mesh_leaf
    summary: Get a certificate and key for a service
    about: The agent caches and renews it. A blocking query returns the next one.
    acl: service:write on the service
    blocking: index
    headers: [X-Consul-Index, X-Cache]
    params:
      service: string | Service name.
    responses:
      "200": LeafCertificate | The certificate.
      "429": text/plain | The CA's rate limit refused to sign.
  POST /v1/agent/connect/authorize:
    id: mesh_authorize
    summary: Decide whether intentions allow a connection
    acl: service:write on the target
    headers: [X-Cache]
    body: AuthorizeRequest
    responses:
      "200": Authorization | The decision.
  GET /v1/agent/connect/proxies:
    id: mesh_proxies
    summary: List the proxies that this agent configures
    about: Not in Consul.
    scope: []
    responses:
      "200": ProxyStatus[] | The connected proxies.
  GET /v1/agent/connect/configuration/{id}:
    id: mesh_proxy_configuration
    summary: Read the configuration of a registered proxy
    about: The built-in proxy uses it. If its first configuration is incomplete after 10 s, the answer is 500. Not in Consul.
    acl: service:write on the service that the proxy represents. Without service:read on the proxy and node:read on its node, the proxy is unknown
    blocking: hash
    params:
      id: string | The proxy's instance ID.
      node-name: string | The proxy's node. By default the agent's.
      plan: &plan integer | The highest plan format that the proxy executes, at least 1. Without it, the answer has Envoy's resources for TCP.
    responses:
      "200": &resources ProxyResources | The resources.
      "404": text/plain | The proxy is not registered, or the token cannot read it.
  POST /v1/agent/connect/configuration:
    id: mesh_unregistered_proxy_configuration
    summary: Compute the configuration of a proxy that is not registered
    about: The body needs the kind `connect-proxy` and `Proxy.DestinationServiceName`. Not in Consul.
    acl: service:write on the service that the proxy represents
    blocking: hash
    params:
      plan: *plan
    body: ServiceDefinition
    responses:
      "200": *resources
  GET /v1/discovery-chain/{service}:
    id: mesh_discovery_chain
    summary: Read how requests to a service are routed
    acl: service:read on the service
    params: &chain
      service: string | Service name.
      compile-dc: string | The caller's datacenter. By default that of the request.
    responses:
      "200": DiscoveryChainResponse | The chain.
  POST /v1/discovery-chain/{service}:
    id: mesh_discovery_chain_with_overrides
    summary: Read how requests to a service are routed, with an upstream's overrides
    acl: service:read on the service
    blocking: index
    with: [consistency]
    headers: [query, X-Consul-Effective-Consistency]
    params: *chain
    body: ChainOverrides?
    responses:
      "200": DiscoveryChainResponse | The chain.

objects:
  CARoots:
    about: The certificates that the mesh trusts.
    fields:
      ActiveRootID!: string | ID of the root that signs.
      TrustDomain!: string | Host name in all SPIFFE IDs.
      Roots!: CARoot[] | The active root, and earlier ones that are still trusted.
  CARoot:
    about: A root certificate.
    extends: [Indexes]
    fields:
      ID!: string | The certificate's fingerprint.
      Name!: string | Display name.
      SerialNumber!: any | Serial number, an unsigned 64-bit integer.
      SigningKeyID!: string | ID of the key that signs leaf certificates.
      ExternalTrustDomain!: string | Cluster ID in the trust domain.
      NotBefore!: time | Start of validity.
      NotAfter!: time | End of validity.
      DaysRemaining: integer | Whole days from the request until `NotAfter`; negative after it. Only if the agent sets `telemetry.certificate.enabled = true`.
      RootCert!: string | The certificate as PEM.
      IntermediateCerts!: string[]? | Intermediate and cross-signed certificates as PEM.
      Active!: boolean | Whether it signs.
      PrivateKeyType!: string | Either `ec` or `rsa`.
      PrivateKeyBits!: integer | Key size.
  CAConfiguration:
    about: The configuration of the mesh CA.
    fields:
      Provider!: string | Either `consul`, the built-in CA, or [`vault`](../how-to/vault.md).
      Config: object | The provider's settings, such as `LeafCertTTL`.
      State: object? | The provider's own state. Omit it, or send it back unchanged.
      ForceWithoutCrossSigning: boolean | Rotates even if the old root cannot sign the new one.
      CreateIndex: uint64 | Raft index of its creation.
      ModifyIndex: uint64 | Raft index of its last change.
  LeafCertificate:
    about: A service's certificate.
    extends: [Indexes]
    fields:
      SerialNumber!: string | Serial number, in hexadecimal.
      CertPEM!: string | The certificate and its intermediates.
      PrivateKeyPEM!: string | The service's private key.
      Service!: string | Service name.
      ServiceURI!: string | The service's SPIFFE ID.
      ValidAfter!: time | Start of validity.
      ValidBefore!: time | End of validity.
  AuthorizeRequest:
    about: A connection to decide on.
    fields:
      Target!: string | The service that was dialled.
      ClientCertURI!: string | SPIFFE ID in the client's certificate, which the caller has verified.
      ClientCertSerial: string | Ignored.
  Authorization:
    about: The decision on a connection.
    fields:
      Authorized!: boolean | Whether it is allowed.
      Reason!: string | The intention or default that decided.
  ProxyStatus:
    about: A proxy that is connected to the agent.
    fields:
      ID!: string | Instance ID.
      Node!: string | Node name.
      Service!: string | Service name.
      EnvoyVersion!: string | The version of Envoy or of the built-in proxy, if it states one.
      BuiltIn!: boolean | Whether it is the built-in proxy.
      ConnectedSince!: string | When it connected.
      CertificateEnd!: string | When its certificate expires, or empty.
      Current!: boolean | Whether it has accepted its latest configuration.
      Resources!: integer{} | Number of resources by type.
      Refused!: RefusedResource[] | Resources that it rejected.
  RefusedResource:
    about: A resource that a proxy rejected.
    fields:
      Type!: string | Resource type.
      Name!: string | Resource name.
      Reason!: string | The proxy's message.
  ProxyResources:
    about: A proxy's configuration. With `plan` it has `plan_format` and `resources`; otherwise Envoy's JSON, each resource by its type and name.
    fields:
      plan_format: integer | The format of the plans. It is not higher than `plan`.
      resources: object{} | The `version` and the `plan` of each resource, by a key such as `cluster/local_app`.
      listener: object{} | Listeners.
      route: object{} | Route configurations.
      cluster: object{} | Clusters.
      endpoints: object{} | The endpoints of each cluster.
      secret: object{} | Certificates and keys.
      refused!: string[] | What was left out, and why.
  ChainOverrides:
    about: Settings of an upstream that override config entries.
    fields:
      OverrideProtocol: string | Protocol.
      OverrideConnectTimeout: duration | Connection timeout.
      OverrideMeshGateway: MeshGateway | Mesh gateway mode.
  DiscoveryChainResponse:
    about: The result of compiling a discovery chain.
    fields:
      Chain!: DiscoveryChain | The chain.
  DiscoveryChain:
    about: A service's routers, splitters and resolvers, compiled to a graph.
    fields:
      ServiceName!: string | Service name.
      Namespace!: string | The service's namespace.
      Partition!: string | The service's partition.
      Datacenter!: string | The datacenter that it was compiled for.
      Protocol!: string | The service's protocol.
      Default: boolean | True if no router, splitter or resolver applies.
      CustomizationHash: string | Set if overrides changed it.
      ServiceMeta: string{} | Metadata of the `service-defaults` entry.
      EnvoyExtensions: EnvoyExtension[] | Extensions that apply.
      RouteDefaults: EntryRouteDefaults | Defaults for all routes. Not in Consul.
      StartNode!: string | Key of the first node.
      Nodes!: ChainNode{} | The nodes by key.
      Targets!: ChainTarget{} | The targets by ID.
      AutoVirtualIPs: string[]? | The service's assigned virtual IP addresses.
      ManualVirtualIPs: string[]? | Virtual IP addresses that an operator added.
  ChainNode:
    about: One step of a discovery chain.
    fields:
      Type!: string | One of `router`, `splitter` and `resolver`.
      Name!: string | The node's name.
      Routes: ChainRoute[] | A router's routes. The first match wins.
      Splits: ChainSplit[] | A splitter's shares.
      Resolver: ChainResolver | A resolver's target.
      LoadBalancer: EntryLoadBalancer | Load balancing policy.
  ChainRoute:
    about: A route of a router.
    fields:
      Definition!: EntryRoute | The route in its config entry.
      NextNode!: string | Key of the next node; empty if the proxy answers itself.
      MirrorNodes: string[] | Keys of the nodes that get a copy. Not in Consul.
  ChainSplit:
    about: A share of a splitter.
    fields:
      Definition!: EntrySplit | The split in its config entry.
      Weight!: number | Percentage of requests.
      NextNode!: string | Key of the next node.
  ChainResolver:
    about: The end of a discovery chain.
    fields:
      Target!: string | Target ID.
      Default: boolean | True if there is no `service-resolver` entry.
      ConnectTimeout!: duration | Connection timeout.
      RequestTimeout: duration or integer | Request timeout. A number is nanoseconds.
      Failover: ChainFailover | Where to go if the target is unhealthy.
  ChainFailover:
    about: The failover of a resolver.
    fields:
      Targets!: string[] | Target IDs, in order.
      Policy: EntryFailoverPolicy | How they are ordered.
  ChainTarget:
    about: A set of instances that can receive requests.
    extends: [Tenancy]
    fields:
      ID!: string | Target ID.
      Service!: string | Service name.
      ServiceSubset: string | Subset name.
      Datacenter: string | The target's datacenter.
      Peer: string | The peer that exports it.
      Subset!: EntrySubset | Which instances belong to it.
      MeshGateway!: MeshGateway | How to reach its datacenter.
      TransparentProxy: TransparentProxy | Whether instances are dialled directly.
      ConnectTimeout!: duration | Connection timeout.
      Policy: EntryDestinationPolicy | Traffic policy. Not in Consul.
      PrioritizeByLocality: EntryPrioritizeByLocality | Preference for nearby instances.
      External: boolean | Whether it is outside the mesh.
      SNI: string | TLS server name.
      Name: string | Name of Envoy's cluster.
