{{/* Refuses values that contradict each other, and features whose silent absence would be unsafe. Lists all problems at once. */}}
{{- define "consul.validate" -}}
{{- $v := include "consul.values" . | fromJson -}}
{{- $d := include "consul.derived" . | fromJson -}}
{{- $g := $v.global -}}
{{- $external := $v.externalServers -}}
{{- $mesh := $v.meshGateway -}}
{{- $problems := list -}}

{{- if not (contains "/charts/" .Template.BasePath) -}}
  {{- range include "consul.foreignGlobals" . | fromJsonArray -}}
    {{- $problems = append $problems (printf "global.%s is not a value of this chart" .) -}}
  {{- end -}}
{{- end -}}

{{- range $path, $advice := dict
      "global.bootstrapACLs" "use global.acls.manageSystemACLs"
      "global.secretsBackend.vault.enabled" "keep the keys and tokens in Kubernetes Secrets"
      "global.cloud.enabled" "Praetor does not link to HCP"
      "client.snapshotAgent.enabled" "use server.snapshotAgent" -}}
  {{- if eq (include "consul.at" (list $ $path)) "true" -}}
    {{- $problems = append $problems (printf "%s is not supported: %s" $path $advice) -}}
  {{- end -}}
{{- end -}}

{{- range list "global.gossipEncryption" "global.acls.bootstrapToken" "global.acls.replicationToken" "connectInject.aclInjectToken" "syncCatalog.aclSyncToken"
      "server.snapshotAgent.configSecret" -}}
  {{- $pair := include "consul.at" (list $ .) | default "{}" | fromJson -}}
  {{- if ne (not $pair.secretName) (not $pair.secretKey) -}}
    {{- $problems = append $problems (printf "%s needs both secretName and secretKey" .) -}}
  {{- end -}}
{{- end -}}

{{- $needsServers := or $v.connectInject.enabled $v.syncCatalog.enabled $d.acls (and $v.client.enabled (not $v.client.join)) -}}
{{- $signsServers := and $v.server.enabled (not $v.server.serverCert.secretName) -}}
{{- $signsClients := and $v.client.enabled (not $g.tls.enableAutoEncrypt) -}}
{{- $checks := list
  (list (eq (include "consul.at" (list $ "enabled")) "false") "enabled: false works only as the condition of a parent chart's dependency")
  (list (gt (len $d.full) 40) "the name prefix is longer than 40 characters: set a shorter global.name")
  (list (and $v.server.enabled $external.enabled) "externalServers.enabled requires server.enabled: false")
  (list (and $needsServers (not $v.server.enabled) (not $external.enabled)) "there are no servers: set server.enabled or externalServers.enabled")
  (list (and $external.enabled (not $external.hosts)) "externalServers.enabled requires externalServers.hosts")
  (list (and $external.enabled (contains "=" (join " " $external.hosts))) "externalServers.hosts takes DNS names and IP addresses, not exec= or provider=")
  (list (and $v.server.enabled $v.server.bootstrapExpect (lt (int $v.server.bootstrapExpect) (int $v.server.replicas)))
    "server.bootstrapExpect must not be less than server.replicas")
  (list (and $v.server.enabled $v.connectInject.enabled (not $v.server.connect)) "connectInject.enabled requires server.connect")
  (list (and $v.server.enabled $v.client.enabled $v.server.exposeGossipAndRPCPorts $v.client.exposeGossipPorts (eq (int $v.server.ports.serflan.port) 8301))
    "servers and clients both use host port 8301: change server.ports.serflan.port")
  (list (and $v.server.snapshotAgent.enabled (not $v.server.enabled)) "server.snapshotAgent.enabled requires server.enabled")
  (list (and $v.server.snapshotAgent.enabled (regexMatch "^([0.]+[a-z]*)+$" ($v.server.snapshotAgent.interval | default "")))
    "server.snapshotAgent.interval must not be 0")
  (list (and $v.server.auditLogs.enabled (not $d.acls)) "server.auditLogs.enabled requires global.acls.manageSystemACLs")
  (list (and $g.gossipEncryption.autoGenerate $g.gossipEncryption.secretName) "global.gossipEncryption takes autoGenerate or secretName, not both")
  (list (and $g.gossipEncryption.autoGenerate (or $d.secondary (not $v.server.enabled)))
    "global.gossipEncryption.autoGenerate would not match the other agents' key: set secretName and secretKey")

  (list (and $g.tls.enabled (not $d.caCert) (or $v.client.enabled (not $external.useSystemRoots)))
    "TLS without servers in the release requires global.tls.caCert, or externalServers.useSystemRoots and no clients")
  (list (and $g.tls.caKey.secretName (not $g.tls.caCert.secretName)) "global.tls.caKey requires global.tls.caCert")
  (list (and $v.server.serverCert.secretName (not $g.tls.caCert.secretName)) "server.serverCert requires global.tls.caCert")
  (list (and $g.tls.enabled $signsServers (not $d.caKey)) "global.tls.caCert requires global.tls.caKey or server.serverCert")
  (list (and $g.tls.enabled $signsClients (not $d.caKey)) "clients with TLS require global.tls.enableAutoEncrypt or global.tls.caKey")

  (list (and $g.acls.createReplicationToken (or $d.secondary (not $d.acls)))
    "global.acls.createReplicationToken requires global.acls.manageSystemACLs and the primary datacenter")
  (list (and $d.acls $external.enabled (not $d.aclToken)) "ACLs with external servers require global.acls.bootstrapToken")
  (list (and $d.acls $external.enabled (not $external.k8sAuthMethodHost)) "ACLs with external servers require externalServers.k8sAuthMethodHost")
  (list (and $d.acls $d.secondary $v.server.enabled (not $d.replicationToken)) "ACLs in a secondary datacenter require global.acls.replicationToken")
  (list (and $d.acls $d.secondary (not $g.federation.primaryDatacenter)) "ACLs in a secondary datacenter require global.federation.primaryDatacenter")
  (list (and $d.acls $d.secondary $v.connectInject.enabled (not $g.federation.k8sAuthMethodHost))
    "ACLs in a secondary datacenter require global.federation.k8sAuthMethodHost")

  (list (and $g.federation.enabled (not (and $g.tls.enabled $mesh.enabled))) "global.federation.enabled requires global.tls.enabled and meshGateway.enabled")
  (list (and $g.peering.enabled (not (and $g.tls.enabled $mesh.enabled))) "global.peering.enabled requires global.tls.enabled and meshGateway.enabled")
  (list (and $g.federation.enabled $g.adminPartitions.enabled) "global.federation and global.adminPartitions exclude each other")
  (list (and $g.federation.createFederationSecret (or $d.secondary (not $g.federation.enabled) (not $d.caKey)))
    "global.federation.createFederationSecret requires global.federation.enabled, the primary datacenter and the CA key")
  (list (and $g.federation.createFederationSecret $d.acls (not $g.acls.createReplicationToken))
    "global.federation.createFederationSecret with ACLs requires global.acls.createReplicationToken")
  (list (and $g.adminPartitions.enabled (not $g.enableConsulNamespaces)) "global.adminPartitions.enabled requires global.enableConsulNamespaces")
  (list (and (ne $d.partition "default") (not $external.enabled)) "a partition other than default requires externalServers.enabled")

  (list (and $d.gateways (not $v.connectInject.enabled)) "gateways require connectInject.enabled")
  (list (and $mesh.enabled (eq $mesh.wanAddress.source "Static") (not $mesh.wanAddress.static)) "meshGateway.wanAddress.source Static requires wanAddress.static")
  (list (and $mesh.enabled (eq $mesh.wanAddress.source "Service") (not $mesh.service.enabled)) "meshGateway.wanAddress.source Service requires service.enabled")
  (list (and $mesh.enabled (eq $mesh.wanAddress.source "Service") (eq $mesh.service.type "NodePort") (not $mesh.service.nodePort))
    "meshGateway.service.type NodePort requires service.nodePort")
-}}
{{- range $checks }}{{ if first . }}{{ $problems = append $problems (last .) }}{{ end }}{{ end -}}

{{- /* A gateway named like a component would share its ServiceAccount, and with it its permissions. */ -}}
{{- $taken := list "server" "server-api" "expose-servers" "client" "connect-injector" "sync-catalog" "dns" "ui" "auth-method" "acl-replication"
      "anonymous" "prepare" "server-acl-init" "server-acl-repair" "federation" "uninstall" -}}
{{- if $d.snapshotToken }}{{ $taken = append $taken "snapshot-agent" }}{{ end -}}
{{- range $d.gateways -}}
  {{- if has .name $taken }}{{ $problems = append $problems (printf "the gateway name %s is already in use" .name) }}{{ end -}}
  {{- $taken = append $taken .name -}}
  {{- if and (eq .kind "ingress-gateway") (eq .service.type "NodePort") (not (first .service.ports).nodePort) -}}
    {{- $problems = append $problems (printf "ingress gateway %s: service.type NodePort requires a nodePort on the first port" .name) -}}
  {{- end -}}
{{- end -}}

{{- with $problems }}{{ fail (printf "invalid values:\n- %s" (join "\n- " .)) }}{{ end -}}
{{- end -}}
