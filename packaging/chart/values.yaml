# Names and defaults follow HashiCorp's Consul chart. docs/reference/helm-chart.md lists the differences.
#
# - "-" inherits from another value, which the comment names.
# - Affinity, tolerations, node selectors, annotations and the like take YAML, or a text block that is rendered as a template.
# - A Secret is named by the pair secretName and secretKey, and must be in the release's namespace before the install.

# For a parent chart's `condition: consul.enabled`.
enabled: true

# Overrides global.name.
fullnameOverride: null

global:
  # The default of every component whose `enabled` is "-".
  enabled: true
  # The prefix of all object names. Default: <release>-consul.
  name: null
  datacenter: dc1
  # The DNS domain that the agents serve.
  domain: consul
  # trace, debug, info, warn or error. A component's own logLevel overrides it.
  logLevel: info
  logJSON: false

  # The image of all components. Default: praetor:<appVersion>, which also replaces HashiCorp's images.
  image: null
  # Another image for the controller, catalog sync and jobs.
  imageK8S: null
  # Another image for sidecars and gateways.
  imageConsulDataplane: null
  # The proxy of sidecars and gateways: envoy, built-in, or auto, which is Envoy if the image has it.
  meshProxy: auto
  imagePullPolicy: IfNotPresent
  # For the chart's own pods, as in [{name: registry}].
  imagePullSecrets: []
  # Labels for all objects.
  extraLabels: {}
  # DNS servers for names outside the domain.
  recursors: []

  # Map Kubernetes namespaces to Consul namespaces, as connectInject.consulNamespaces says.
  enableConsulNamespaces: false
  adminPartitions:
    # Requires enableConsulNamespaces.
    enabled: false
    # Any name but `default` requires externalServers. The chart creates the partition.
    name: default

  gossipEncryption:
    # Generate Secret <name>-gossip-encryption-key.
    autoGenerate: false
    # Or use this key, from `praetor keygen`.
    secretName: ""
    secretKey: ""
    # A running release passes through accept and send on its way to enforce. See docs/how-to/kubernetes-operations.md.
    stage: enforce

  tls:
    # Encrypt HTTP, gRPC and RPC.
    enabled: false
    # Client agents get their certificates from the servers, so that their nodes never see the CA key.
    enableAutoEncrypt: false
    serverAdditionalDNSSANs: []
    serverAdditionalIPSANs: []
    # enforce, or permissive, in which agents serve plaintext too, whatever `verify` and `httpsOnly` say. A running release passes through it.
    stage: enforce
    # Require and verify TLS between agents.
    verify: true
    # Close the plain HTTP port, 8500.
    httpsOnly: true
    # Your own CA. Default: the generated Secrets <name>-ca-cert and <name>-ca-key.
    caCert:
      secretName: null
      secretKey: null
    caKey:
      secretName: null
      secretKey: null
    # For the pod of the job that creates the Secrets.
    annotations: null

  acls:
    # Enable ACLs with default deny, and create the policies and auth methods of all components.
    manageSystemACLs: false
    # enforce, or permissive, in which pods log in but the default is to allow everything. A running release passes through it.
    stage: enforce
    logLevel: ""
    # The management token. Default: Secret <name>-bootstrap-acl-token. It is generated if the Secret lacks it,
    # except with external servers.
    bootstrapToken:
      secretName: null
      secretKey: null
    # In the primary datacenter: create the token that secondaries replicate with.
    createReplicationToken: false
    # In a secondary datacenter: the replication token from the primary.
    replicationToken:
      secretName: null
      secretKey: null
    # Run a pod that writes the chart's policies, tokens and auth methods again after a restore or a loss of data.
    # It holds the ACL job's token. Default: server.enabled.
    repair: "-"
    # The next three apply to that pod and to all of the chart's jobs.
    resources:
      requests: {memory: 50Mi, cpu: 50m}
      limits: {memory: 50Mi}
    # Default: server.tolerations, or without servers client.tolerations.
    tolerations: null
    nodeSelector: null
    # For that pod and the pod of the ACL job.
    annotations: null

  # What an upgrade or a rollback refuses before it changes anything.
  upgradeChecks:
    # A change that would split the agents or lose the quorum.
    servers: true
    # Enforcing ACLs or TLS while proxies run that would then miss every change.
    proxies: true

  peering:
    # Install the PeeringAcceptor and PeeringDialer resources and their controller. Requires tls and meshGateway.
    enabled: false

  federation:
    # Federate with other datacenters through mesh gateways. Requires tls and meshGateway.
    enabled: false
    # In the primary datacenter: write Secret <name>-federation for the secondaries.
    createFederationSecret: false
    # In a secondary datacenter: the primary's name and its gateways, as host:port.
    primaryDatacenter: null
    primaryGateways: []
    # In a secondary datacenter with ACLs: this cluster's API server, as the primary's servers reach it.
    k8sAuthMethodHost: null

  metrics:
    # The default of the metrics settings of sidecars, gateways and the UI.
    enabled: false
    # Serve the agents' metrics to Prometheus, and annotate their pods.
    enableAgentMetrics: false
    agentMetricsRetentionTime: 1m
    disableAgentHostName: false
    enableHostMetrics: false
    enableGatewayMetrics: true
    # Prefixes of the agents' metric names.
    prefixFilter:
      allowList: []
      blockList: []

  openshift:
    # Leave the user and group IDs of the chart's pods to the platform.
    enabled: false

server:
  # "-": global.enabled.
  enabled: "-"
  image: null
  logLevel: ""
  # Three servers tolerate one failure, five tolerate two.
  replicas: 1
  # The servers needed for the first election. Default: replicas.
  bootstrapExpect: null
  # Run the service mesh CA.
  connect: true
  # Serve /debug/pprof.
  enableAgentDebug: false
  # A Secret with tls.crt and tls.key, signed by global.tls.caCert for server.<datacenter>.<domain>.
  serverCert:
    secretName: null

  storage: 10Gi
  storageClass: null
  persistentVolumeClaimRetentionPolicy: null

  # Only servers whose ordinal is at least this are updated.
  updatePartition: 0
  disruptionBudget:
    enabled: true
    # Default: 1, or 0 with fewer than three servers.
    maxUnavailable: null

  # Agent configuration that overrides the chart's, as JSON text or YAML. HOST_IP, POD_IP and HOSTNAME are replaced.
  extraConfig: "{}"
  # Secrets and ConfigMaps to mount at /consul/userconfig/<name>, as in [{type: secret, name: x, items: [], load: true}].
  # With `load`, their files are agent configuration.
  extraVolumes: []
  extraContainers: []
  extraEnvironmentVars: {}

  # Scheduled backups, by a container beside each server. See docs/how-to/backup.md.
  snapshotAgent:
    enabled: false
    # The time between backups, as in 30m. Default: that of configSecret, or 1h.
    interval: null
    # The agent's configuration: JSON, or HCL if the key ends in .hcl. Without a destination in it, backups go to the server's volume.
    configSecret:
      secretName: null
      secretKey: null
    # PEM certificates of CAs to trust for object storage, beside the public ones.
    caCert: null
    # Secrets and ConfigMaps to mount at /consul/userconfig/<name>, as for the servers.
    extraVolumes: []
    resources:
      requests: {memory: 50Mi, cpu: 50m}
      limits: {memory: 100Mi}

  auditLogs:
    # Requires ACLs.
    enabled: false
    # Each has a `name` and the keys of the agent's audit.sink.
    sinks: []
  limits:
    requestLimits:
      # disabled, permissive or enforcing. The rates are per second; -1 is unlimited.
      mode: disabled
      readRate: -1
      writeRate: -1

  # Use host ports for gossip, RPC and gRPC, and advertise the node's address to agents outside the cluster.
  exposeGossipAndRPCPorts: false
  ports:
    serflan:
      port: 8301
  # A Service for other clusters, <name>-expose-servers.
  exposeService:
    # "-": global.adminPartitions.enabled.
    enabled: "-"
    type: LoadBalancer
    nodePort: {http: null, https: null, serf: null, rpc: null, grpc: null}
    annotations: null
  service:
    annotations: null
  serviceAccount:
    annotations: null

  resources:
    requests: {memory: 200Mi, cpu: 100m}
    limits: {memory: 200Mi}
  securityContext: {runAsNonRoot: true, runAsUser: 100, runAsGroup: 1000, fsGroup: 1000}
  # Replace the restricted defaults of the server, the ACL job and the job that creates the Secrets.
  containerSecurityContext: {server: null, aclInit: null, tlsInit: null}
  # One server per node. Set it to null to run several on one node.
  affinity: |
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {app: consul, component: server, release: "{{ .Release.Name }}"}
  tolerations: null
  topologySpreadConstraints: null
  nodeSelector: null
  priorityClassName: ""
  extraLabels: null
  annotations: null

# Servers outside this cluster. Requires server.enabled: false.
externalServers:
  enabled: false
  # DNS names or IP addresses.
  hosts: []
  # The HTTP API's port. It is plain HTTP without global.tls.enabled.
  httpsPort: 8501
  grpcPort: 8502
  # The name in the servers' certificates, if it is not the host.
  tlsServerName: null
  # Trust the image's public CAs instead of global.tls.caCert.
  useSystemRoots: false
  # With ACLs: this cluster's API server, as the servers reach it.
  k8sAuthMethodHost: null

# A client agent on every node, with its API on host ports. The service mesh does not need it.
client:
  enabled: false
  image: null
  logLevel: ""
  # The agents to join: addresses or cloud auto-join queries. Default: the release's servers, or externalServers.hosts.
  # With provider=k8s, the clients may list the pods of the release's namespace.
  join: null
  # Serve gRPC on host port 8502.
  grpc: true
  # Use host port 8301 and advertise the node's address, for servers outside the pod network.
  exposeGossipPorts: false
  hostNetwork: false
  dnsPolicy: null
  # Keep the agent's data on the node. The directory must be writable by the agent's user.
  dataDirectoryHostPath: null
  # Environment variables are expanded.
  nodeMeta:
    pod-name: ${HOSTNAME}
    host-ip: ${HOST_IP}
  # As for servers.
  extraConfig: "{}"
  extraVolumes: []
  extraContainers: []
  extraEnvironmentVars: {}
  updateStrategy: null
  # A readiness probe replaces the chart's.
  livenessProbe: {}
  readinessProbe: {}
  serviceAccount:
    annotations: null
  resources:
    requests: {memory: 100Mi, cpu: 100m}
    limits: {memory: 100Mi}
  securityContext: {runAsNonRoot: true, runAsUser: 100, runAsGroup: 1000, fsGroup: 1000}
  containerSecurityContext: {client: null, tlsInit: null}
  affinity: null
  tolerations: null
  nodeSelector: null
  priorityClassName: ""
  extraLabels: null
  annotations: null

dns:
  # Service <name>-dns. "-": connectInject.transparentProxy.defaultEnabled.
  enabled: "-"
  # Mesh pods resolve the domain through their sidecar. "-": as above.
  enableRedirection: "-"
  type: ClusterIP
  clusterIP: null
  annotations: null
  # More fields of the Service's spec.
  additionalSpec: null

ui:
  # "-": global.enabled.
  enabled: "-"
  service:
    enabled: true
    type: null
    port: {http: 80, https: 443}
    nodePort: {http: null, https: null}
    annotations: null
    additionalSpec: null
  ingress:
    enabled: false
    ingressClassName: ""
    pathType: Prefix
    # As in [{host: consul.example.com, paths: [/]}].
    hosts: []
    tls: []
    annotations: null
  metrics:
    # "-": global.metrics.enabled.
    enabled: "-"
    provider: prometheus
    baseURL: http://prometheus-server
  dashboardURLTemplates:
    service: ""

# The controller: sidecar injection, registration, custom resources and the Gateway API.
connectInject:
  enabled: true
  image: null
  logLevel: ""
  replicas: 2
  disruptionBudget:
    enabled: true
    # Default: 1. minAvailable replaces it.
    maxUnavailable: null
    minAvailable: null

  # Inject pods that have no consul.hashicorp.com/connect-inject annotation, in namespaces that have no connect-inject label.
  default: false
  # The webhook is called only for namespaces that pass all three of these filters. The deny list wins.
  k8sAllowNamespaces: ["*"]
  k8sDenyNamespaces: []
  namespaceSelector: |
    matchExpressions:
      - key: kubernetes.io/metadata.name
        operator: NotIn
        values: [kube-system, local-path-storage, openebs, gmp-system, gke-managed-cim]
  # While the webhook is down, Fail refuses mesh pods and Ignore starts them without a sidecar.
  failurePolicy: Fail

  # With global.enableConsulNamespaces.
  consulNamespaces:
    # Use a Consul namespace per Kubernetes namespace. Default: true, but false in files written for charts before 1.0.
    mirroringK8S: null
    mirroringK8SPrefix: ""
    # The Consul namespace of all services if mirroring is off.
    consulDestinationNamespace: default
  consulNode:
    # Metadata for the catalog nodes of mesh pods.
    meta: null

  # The service accounts that may log in as the service of their name.
  aclBindingRuleSelector: serviceaccount.name!=default
  # Refuse pods whose service account cannot log in as their service.
  checkServiceAccount: true
  # A token for the controller, if you manage ACLs yourself.
  aclInjectToken:
    secretName: null
    secretKey: null
  # The auth method of mesh pods, if you manage ACLs yourself.
  overrideAuthMethodName: ""

  # A DaemonSet redirects the traffic of mesh pods, so that they need no privileges. See docs/how-to/kubernetes-cni.md.
  cni:
    enabled: false
    # An existing namespace that allows privileged pods. Default: that of the release.
    namespace: null
    # Where the nodes have their CNI plugins and network configurations.
    cniBinDir: /opt/cni/bin
    cniNetDir: /etc/cni/net.d
    # Leave the network configuration alone, as Multus requires.
    multus: false
    logLevel: null
    resources:
      requests: {cpu: 10m, memory: 32Mi}
    # The maximum number of pods of the priority class system-node-critical in the namespace.
    resourceQuota:
      pods: 5000
    # Default: all taints.
    tolerations: null
    updateStrategy: null

  # The next five sections are defaults, which pod annotations override.
  transparentProxy:
    # Redirect the pod's traffic through its sidecar.
    defaultEnabled: true
    # Route HTTP, HTTPS, TCP and gRPC probes through the sidecar.
    defaultOverwriteProbes: true
    # Do not redirect ports that a NodePort or LoadBalancer Service targets. Intentions do not protect those ports.
    excludeExposedPorts: true
  metrics:
    # "-": global.metrics.enabled.
    defaultEnabled: "-"
    # Append the application's metrics to the sidecar's.
    defaultEnableMerging: false
    defaultMergedMetricsPort: 20100
    defaultPrometheusScrapePort: 20200
    defaultPrometheusScrapePath: /metrics
  sidecarProxy:
    # The proxy's worker threads.
    concurrency: 2
    resources:
      requests: {memory: null, cpu: null}
      limits: {memory: null, cpu: null}
    # The sidecar's requests and limits in a Guaranteed pod that `resources` would make Burstable, as in {cpu: 250m, memory: 128Mi}.
    guaranteedResources: {memory: null, cpu: null}
    lifecycle:
      defaultEnabled: true
      defaultEnableShutdownDrainListeners: true
      # At the default of 30, a native sidecar waits only 1 s, because its application has already exited.
      defaultShutdownGracePeriodSeconds: 30
      defaultStartupGracePeriodSeconds: 0
      defaultGracefulPort: 20600
      defaultGracefulShutdownPath: /graceful_shutdown
      defaultGracefulStartupPath: /graceful_startup
      # Application containers keep serving this long after their pod is deleted, until callers have noticed. 0 turns it off.
      defaultAppShutdownDelaySeconds: 5
      # Use native sidecars. Default: on Kubernetes 1.29 and later.
      defaultEnableConsulDataplaneAsSidecar: null
      # The startup probe of native sidecars.
      defaultSidecarInitialProbeCheckDelaySeconds: 0
      defaultSidecarProbePeriodSeconds: 1
      defaultSidecarProbeFailureThreshold: 300
      defaultSidecarProbeCheckTimeoutSeconds: 5
    # Restart a sidecar that fails its probe for this long. 0 adds no probe.
    defaultStartupFailureSeconds: 0
    defaultLivenessFailureSeconds: 0
  # Other names for the native sidecar settings above, which they override.
  dataplaneAsSidecarInitContainer:
    defaultEnabled: null
    initialProbeCheckDelaySeconds: null
    probeCheckPeriodSeconds: null
    probeCheckFailureThreshold: null
    probeCheckTimeoutSeconds: null
  envoyExtraArgs: null

  initContainer:
    resources:
      requests: {memory: 25Mi, cpu: 50m}
      limits: {memory: 150Mi, cpu: null}

  apiGateway:
    # The Gateway API controller. It needs access to Secrets and Deployments in all namespaces; turn it off to withhold that.
    enabled: true
    # HTTPRoutes and GRPCRoutes whose parent is a Service. They name no controller, so this also applies those written for another mesh.
    meshRoutes:
      enabled: false
      # Also apply routes outside the Service's namespace. Any namespace can then add routes for its own callers to any service's router.
      consumerRoutes: false
    # GatewayClass `consul`, which the controller creates once the Gateway API's CRDs are installed.
    managedGatewayClass:
      serviceType: LoadBalancer
      deployment: {defaultInstances: 1, minInstances: 1, maxInstances: 1}
      # Added to listener ports below 1024 to get the container's port.
      mapPrivilegedContainerPorts: 0
      copyAnnotations:
        # The Gateway's annotations to copy to its Service, as in {annotations: [a, b]}.
        service: null
      metrics:
        # "-": global.metrics.enabled and enableGatewayMetrics.
        enabled: "-"
        port: null
        path: null
      resources:
        requests: {memory: 100Mi, cpu: 100m}
        limits: {memory: 100Mi}
      nodeSelector: null
      tolerations: null

  serviceAccount:
    annotations: null
  resources:
    requests: {memory: 200Mi, cpu: 50m}
    limits: {memory: 200Mi}
  affinity: null
  tolerations: null
  nodeSelector: null
  priorityClassName: ""
  extraLabels: null
  annotations: null

syncCatalog:
  enabled: false
  image: null
  logLevel: ""
  # Register Kubernetes Services in the catalog.
  toConsul: true
  # Create ExternalName Services, in the release's namespace, for the catalog's services.
  toK8S: true
  # Sync Services that have no consul.hashicorp.com/service-sync annotation.
  default: true
  k8sAllowNamespaces: ["*"]
  k8sDenyNamespaces: [kube-system, kube-public]
  # Sync only this namespace.
  k8sSourceNamespace: null
  # As in connectInject.
  consulNamespaces:
    mirroringK8S: null
    mirroringK8SPrefix: ""
    consulDestinationNamespace: default
  # The node that holds the synced services.
  consulNodeName: k8s-sync
  # Synced services are named <consulPrefix><Service>-<namespace>.
  consulPrefix: null
  addK8SNamespaceSuffix: true
  # The tag of synced services. Default: k8s.
  k8sTag: null
  # The prefix of the ExternalName Services.
  k8sPrefix: null
  syncClusterIPServices: true
  # Register a LoadBalancer Service's pods instead of its external addresses.
  syncLoadBalancerEndpoints: false
  # The node address of a NodePort Service: ExternalFirst, ExternalOnly or InternalOnly.
  nodePortSyncType: ExternalFirst
  ingress:
    # Register a Service at the host of its Ingress, or with loadBalancerIPs at the Ingress's addresses.
    enabled: false
    loadBalancerIPs: false
  # The interval of the full resync. Default: 30s.
  consulWriteInterval: null
  # A token, if you manage ACLs yourself.
  aclSyncToken:
    secretName: null
    secretKey: null
  serviceAccount:
    annotations: null
  resources:
    requests: {memory: 50Mi, cpu: 50m}
    limits: {memory: 200Mi}
  affinity: null
  tolerations: null
  nodeSelector: null
  priorityClassName: ""
  extraLabels: null
  annotations: null

# Carries mesh traffic between datacenters and partitions.
meshGateway:
  enabled: false
  logLevel: ""
  replicas: 1
  consulServiceName: mesh-gateway
  # The address that remote gateways and proxies dial.
  wanAddress:
    # Service, NodeIP, NodeName or Static.
    source: Service
    # The port, unless the source is Service.
    port: 443
    static: ""
  service:
    enabled: true
    type: LoadBalancer
    port: 443
    # Required if the type is NodePort and the source is Service.
    nodePort: null
    annotations: null
    additionalSpec: null
  containerPort: 8443
  hostPort: null
  hostNetwork: false
  dnsPolicy: null
  serviceAccount:
    annotations: null
  resources:
    requests: {memory: 100Mi, cpu: 100m}
    limits: {memory: 100Mi}
  affinity: null
  tolerations: null
  topologySpreadConstraints: null
  nodeSelector: null
  priorityClassName: ""
  annotations: null

# Admit traffic into the mesh, at the listeners of the IngressGateway resource of the same name.
ingressGateways:
  enabled: false
  logLevel: ""
  # Each needs a name, and may override any of the defaults.
  gateways:
    - name: ingress-gateway
  defaults:
    replicas: 1
    consulNamespace: default
    service:
      type: ClusterIP
      # Each port leads to the listener of the same number. With NodePort, the first needs a nodePort.
      ports:
        - {port: 8080, nodePort: null}
        - {port: 8443, nodePort: null}
      annotations: null
      additionalSpec: null
    terminationGracePeriodSeconds: 10
    serviceAccount:
      annotations: null
    resources:
      requests: {memory: 100Mi, cpu: 100m}
      limits: {memory: 100Mi}
    affinity: null
    tolerations: null
    topologySpreadConstraints: null
    nodeSelector: null
    priorityClassName: ""
    annotations: null

# Represent services outside the mesh, as the TerminatingGateway resource of the same name lists them.
terminatingGateways:
  enabled: false
  logLevel: ""
  # Each needs a name, and may override any of the defaults.
  gateways:
    - name: terminating-gateway
  defaults:
    replicas: 1
    consulNamespace: default
    # Secrets and ConfigMaps to mount at /consul/userconfig/<name>, such as the CAs of external services.
    extraVolumes: []
    serviceAccount:
      annotations: null
    resources:
      requests: {memory: 100Mi, cpu: 100m}
      limits: {memory: 100Mi}
    affinity: null
    tolerations: null
    topologySpreadConstraints: null
    nodeSelector: null
    priorityClassName: ""
    annotations: null
