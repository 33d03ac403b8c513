title: Health
about: The catalog with the results of health checks. To discover a service, use `GET /v1/health/service/{service}?passing`.

operations:
  GET /v1/health/service/{service}:
    id: health_service
    summary: List the instances of a service with their nodes and checks
    acl: filtered by service:read and node:read
    with: [tag, filter, near, node-meta, peer, merge-central-config, cached]
    params: &instances
      service: string | Service name.
      passing: boolean | Only instances whose checks all pass. Without a value, true.
      sameness-group: string | Looks in the members of this sameness group. Excludes `peer`.
    responses:
      "200": ServiceHealth[] | The instances; none for an unknown service.
  GET /v1/health/connect/{service}:
    id: health_connect
    summary: List the instances that accept mesh connections for a service, with their checks
    acl: service:read on the service; filtered by service:read and node:read
    with: [tag, filter, near, node-meta, peer, merge-central-config, cached]
    params: *instances
    responses:
      "200": ServiceHealth[] | The service's proxies, terminating gateways and native instances.
  GET /v1/health/ingress/{service}:
    id: health_ingress
    summary: List the ingress gateways of a service, with their checks
    acl: service:read on the service; filtered by service:read and node:read
    with: [filter, near, node-meta, peer]
    params: *instances
    responses:
      "200": ServiceHealth[] | The gateways' instances.
  GET /v1/health/node/{node}:
    id: health_node
    summary: List the checks of a node and of its services
    acl: filtered by node:read and service:read
    with: [filter, peer]
    params:
      node: string | Node name.
    responses:
      "200": HealthCheck[] | The checks.
  GET /v1/health/checks/{service}:
    id: health_checks
    summary: List the checks of a service
    acl: filtered by node:read and service:read
    with: [filter, near, node-meta, peer]
    params:
      service: string | Service name.
    responses:
      "200": HealthCheck[] | The checks of all its instances.
  GET /v1/health/state/{state}:
    id: health_state
    summary: List the checks that have a status
    acl: filtered by node:read and service:read
    with: [filter, near, node-meta, peer]
    params:
      state: (any,passing,warning,critical) | The status.
    responses:
      "200": HealthCheck[] | The checks.

objects:
  ServiceHealth:
    about: A service instance with everything that decides its health.
    fields:
      Node!: Node | The instance's node.
      Service!: Service | The instance.
      Checks!: HealthCheck[]? | The instance's checks and the node's. Null only in the result of a prepared query.
  HealthCheck:
    about: A check and its last result.
    extends: [Tenancy, Indexes]
    fields:
      Node!: string | Node name.
      CheckID!: string | Unique on its node.
      Name!: string | Display name.
      Status!: string | One of `passing`, `warning` and `critical`.
      Notes!: string | Free-form text.
      Output!: string | Result of the last run.
      ServiceID!: string | The instance that it checks; empty for the node.
      ServiceName!: string | Service name of the checked instance.
      ServiceTags!: string[]? | Tags of the checked instance.
      Type!: string | Kind of check, such as `http` or `ttl`.
      Interval: string | Time between runs, or empty.
      Timeout: string | Timeout of a run, or empty.
      ExposedPort!: integer | Port on which a proxy exposes it, or 0.
      Definition!: CheckProbe | How it runs, if it was registered in the catalog.
      PeerName: string | The peer that it was imported from.
  ProbeFields:
    about: How a check runs.
    fields:
      HTTP: string | URL to request.
      Method: string | HTTP method. By default `GET`.
      Header: string[]{}? | HTTP request headers.
      Body: string | HTTP request body.
      DisableRedirects: boolean | Does not follow HTTP redirects.
      TCP: string | Address to connect to, as `host:port`.
      TCPUseTLS: boolean | Also completes a TLS handshake.
      UDP: string | Address to send a datagram to.
      GRPC: string | Address of a gRPC health service, optionally followed by `/service`.
      GRPCUseTLS: boolean | Uses TLS for gRPC.
      H2PING: string | Address to send an HTTP/2 ping to.
      H2PingUseTLS: boolean | Uses TLS for the ping.
      TLSServerName: string | Server name for TLS.
      TLSSkipVerify: boolean | Accepts any certificate.
      ScriptArgs: string[] | Command to run, if the agent allows script checks.
      DockerContainerID: string | Container in which to run the command.
      Shell: string | Shell in that container.
      OSService: string | Name of an operating system service.
      AliasNode: string | Node whose health it mirrors.
      AliasService: string | ID of the instance whose health it mirrors.
      TTL: duration or integer | Turns critical if it is not updated for this long. A number is nanoseconds.
      Interval: duration | Time between runs.
      Timeout: duration | Timeout of a run.
      DeregisterCriticalServiceAfter: duration | Deregisters the instance once the check has been critical for this long.
      OutputMaxSize: integer | Bytes of output to keep.
  CheckProbe:
    about: How a check in the catalog runs.
    extends: [ProbeFields]
    fields:
      SessionName: string | For a check of type `session`, the name of the sessions that decide its status.
