title: Agent services
about: The services that are registered with this agent. It runs their checks, and keeps the catalog in step with them.

operations:
  PUT /v1/agent/service/register:
    id: services_register
    summary: Register or replace a service instance and its checks
    acl: service:write on the service, and for a proxy on its destination
    params:
      replace-existing-checks: boolean | Removes the instance's checks that the body does not list.
    body: ServiceDefinition
    responses:
      "200": empty | The service is registered.
  PUT /v1/agent/service/deregister/{id}:
    id: services_deregister
    summary: Remove a service instance, its checks and its sidecar
    acl: service:write on the service
    params: &id
      id: string | Instance ID.
    responses:
      "200": empty | The service was removed.
      "404": &unknown text/plain | The agent has no such instance.
  PUT /v1/agent/service/maintenance/{id}:
    id: services_maintenance
    summary: Start or end maintenance of a service instance
    about: Maintenance adds a critical check, which removes the instance from DNS and from passing results.
    acl: service:write on the service
    params:
      id: string | Instance ID.
      enable!: boolean | True starts maintenance, and false ends it.
      reason: string | Text for the check's notes.
    responses:
      "200": empty | Done.
      "404": *unknown
  GET /v1/agent/services:
    id: services_list
    summary: List the agent's service instances
    acl: filtered by service:read
    with: [filter]
    headers: [X-Consul-Results-Filtered-By-ACLs]
    responses:
      "200": AgentService{} | The instances by ID.
  GET /v1/agent/service/{id}:
    id: services_get
    summary: Read one of the agent's service instances
    acl: service:read on the service
    blocking: hash
    params: *id
    responses:
      "200": AgentService | The instance.
      "404": *unknown
  GET /v1/agent/health/service/id/{id}:
    id: services_health_by_id
    summary: Report the health of a local instance as a status code
    acl: service:read on the service
    headers: [X-Consul-Reason]
    params:
      id: string | Instance ID.
      format: &format (text) | Returns only the status, as plain text.
    responses:
      "200": AgentServiceHealth + text/plain | All checks pass.
      "404": AgentServiceHealth + text/plain | The agent has no such instance.
      "429": AgentServiceHealth + text/plain | A check warns.
      "503": AgentServiceHealth + text/plain | A check is critical, or maintenance is on.
  GET /v1/agent/health/service/name/{service}:
    id: services_health_by_name
    summary: Report the worst health of a service's local instances as a status code
    acl: service:read on the service
    headers: [X-Consul-Reason]
    params:
      service: string | Service name.
      format: *format
    responses:
      "200": AgentServiceHealth[] + text/plain | All checks pass.
      "404": AgentServiceHealth[] + text/plain | The agent has no such service.
      "429": AgentServiceHealth[] + text/plain | A check warns.
      "503": AgentServiceHealth[] + text/plain | A check is critical, or maintenance is on.

objects:
  ServiceDefinition:
    about: A service instance to register.
    extends: [ServiceFields]
    fields:
      Name: string | Service name. Required, except in a `SidecarService`.
      ID: string | Unique on the agent. By default `Name`.
      Check: ServiceCheck | A check.
      Checks: ServiceCheck[] | Several checks.
      Connect: ConnectDefinition | How it takes part in the mesh.
  ConnectDefinition:
    about: How a new instance takes part in the mesh.
    fields:
      Native: boolean | Whether it speaks the mesh's mutual TLS itself.
      SidecarService: ServiceDefinition | Also registers a sidecar proxy. `{}` gives it the defaults.
  AgentService:
    about: A service instance as its agent has it.
    extends: [ServiceFields]
    fields:
      ID!: string | Unique on the agent.
      Service!: string | Service name.
      Datacenter: string | The agent's datacenter.
      ContentHash: string | Hash for a blocking query, when one instance is read.
  AgentServiceHealth:
    about: A local instance and its health.
    fields:
      AggregatedStatus!: string | The worst of `passing`, `warning`, `critical` and `maintenance`.
      Service!: AgentService? | The instance.
      Checks!: HealthCheck[]? | The instance's checks and the node's.
  Proxy:
    about: The configuration of a sidecar proxy or gateway. See [the mesh](../how-to/mesh.md).
    fields:
      DestinationServiceName: string | The service that a sidecar stands for.
      DestinationServiceID: string | The instance that it stands for.
      LocalServiceAddress: string | Address of that instance. By default `127.0.0.1`.
      LocalServicePort: integer | Port of that instance.
      LocalServicePorts: ServicePort[] | Named ports of that instance.
      LocalServiceSocketPath: string | Unix socket of that instance.
      Mode: string | Empty, `direct` or `transparent`.
      Upstreams: Upstream[] | The services that the instance calls.
      Config: object | Settings of the proxy itself.
      MeshGateway: MeshGateway | How it reaches other datacenters.
      Expose: Expose | HTTP paths that it serves without mutual TLS.
      TransparentProxy: TransparentProxy | Settings of the transparent mode.
      AccessLogs: EntryAccessLogs | Envoy's access logs.
      EnvoyExtensions: EnvoyExtension[] | Extensions that change Envoy's configuration.
  Upstream:
    about: A service that a proxy makes available on a local port.
    fields:
      DestinationName!: string | Name of the service or prepared query.
      DestinationType: string | Either `service`, the default, or `prepared_query`.
      DestinationPort: string | A named port of the service.
      DestinationNamespace: string | The destination's namespace.
      DestinationPartition: string | The destination's partition.
      DestinationPeer: string | The peer that exports it.
      Datacenter: string | The destination's datacenter.
      LocalBindAddress: string | Address to listen on. By default `127.0.0.1`.
      LocalBindPort: integer | Port to listen on.
      LocalBindSocketPath: string | Unix socket to listen on instead.
      LocalBindSocketMode: string | File mode of that socket.
      Config: object | Settings for this upstream.
      MeshGateway: MeshGateway | How to reach its datacenter.
      CentrallyConfigured: boolean | Whether it comes from a config entry.
  MeshGateway:
    about: Which mesh gateway carries traffic to another datacenter.
    fields:
      Mode: string | Empty, `none`, `local` or `remote`.
  Expose:
    about: HTTP paths that a proxy serves without mutual TLS.
    fields:
      Checks: boolean | Exposes the paths of the instance's HTTP and gRPC checks.
      Paths: ExposePath[] | Further paths.
  ExposePath:
    about: One exposed path.
    fields:
      Path: string | The path.
      ListenerPort: integer | Port on which the proxy serves it.
      LocalPathPort: integer | Port on which the instance serves it.
      Protocol: string | Either `http`, the default, or `http2`.
      ParsedFromCheck: boolean | Whether it comes from a check.
  TransparentProxy:
    about: Settings for traffic that is redirected to the proxy.
    fields:
      OutboundListenerPort: integer | Port to which outbound traffic is redirected. By default 15001.
      DialedDirectly: boolean | Whether other proxies may dial this instance's own address.
  EnvoyExtension:
    about: An extension that changes Envoy's configuration.
    fields:
      Name: string | The extension's name, such as `builtin/lua`.
      Required: boolean | Whether the proxy gets no configuration if the extension fails.
      Arguments: object? | The extension's arguments.
      ConsulVersion: string | Constraint on the API level.
      EnvoyVersion: string | Constraint on Envoy's version.
