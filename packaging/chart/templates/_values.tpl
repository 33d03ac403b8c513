{{/* The values as JSON, with "-" and the mirroring default resolved. */}}
{{- define "consul.values" -}}
{{- $v := omit (.Values | toJson | fromJson) "enabled" -}}
{{- $g := $v.global -}}
{{- /* A parent chart's globals may hold passwords, and must not reach config.json. */ -}}
{{- range include "consul.foreignGlobals" . | fromJsonArray }}{{ $_ := unset $g . }}{{ end -}}
{{- range list $v.server $v.client $v.ui $v.connectInject $v.syncCatalog $v.meshGateway -}}
  {{- include "consul.inherit" (list . "enabled" $g.enabled) -}}
{{- end -}}
{{- /* `helm upgrade --reuse-values` ignores the defaults of a newer chart. */ -}}
{{- range list $g.gossipEncryption $g.tls $g.acls }}{{ $_ := set . "stage" (.stage | default "enforce") }}{{ end -}}
{{- $_ := set $g "upgradeChecks" ($g.upgradeChecks | default dict) -}}
{{- range list "servers" "proxies" }}{{ include "consul.inherit" (list $g.upgradeChecks . true) }}{{ end -}}
{{- if eq $g.tls.stage "permissive" }}{{ $_ := set $g.tls "verify" false }}{{ $_ := set $g.tls "httpsOnly" false }}{{ end -}}
{{- $redirect := $v.connectInject.transparentProxy.defaultEnabled -}}
{{- include "consul.inherit" (list $v.dns "enabled" $redirect) -}}
{{- include "consul.inherit" (list $v.dns "enableRedirection" $redirect) -}}
{{- include "consul.inherit" (list $v.server.exposeService "enabled" $g.adminPartitions.enabled) -}}
{{- include "consul.inherit" (list $v.ui.metrics "enabled" $g.metrics.enabled) -}}
{{- include "consul.inherit" (list $v.connectInject.metrics "defaultEnabled" $g.metrics.enabled) -}}
{{- include "consul.inherit" (list $v.connectInject.apiGateway.managedGatewayClass.metrics "enabled" (and $g.metrics.enabled $g.metrics.enableGatewayMetrics)) -}}
{{- range list $v.connectInject $v.syncCatalog -}}
  {{- include "consul.inherit" (list .consulNamespaces "mirroringK8S" (not (include "consul.oldKeys" $))) -}}
{{- end -}}
{{- range $alias, $name := dict "defaultEnabled" "defaultEnableConsulDataplaneAsSidecar"
      "initialProbeCheckDelaySeconds" "defaultSidecarInitialProbeCheckDelaySeconds" "probeCheckPeriodSeconds" "defaultSidecarProbePeriodSeconds"
      "probeCheckFailureThreshold" "defaultSidecarProbeFailureThreshold" "probeCheckTimeoutSeconds" "defaultSidecarProbeCheckTimeoutSeconds" -}}
  {{- $value := index ($v.connectInject.dataplaneAsSidecarInitContainer | default dict) $alias -}}
  {{- if not (kindIs "invalid" $value) }}{{ $_ := set $v.connectInject.sidecarProxy.lifecycle $name $value }}{{ end -}}
{{- end -}}
{{- toJson $v -}}
{{- end -}}

{{/* The keys of `global` that this chart does not know, as JSON. Helm passes a parent chart's globals to all its dependencies. */}}
{{- define "consul.foreignGlobals" -}}
{{- $known := list "enabled" "name" "datacenter" "domain" "logLevel" "logJSON" "image" "imageK8S" "imageConsulDataplane" "imagePullPolicy"
      "imagePullSecrets" "extraLabels" "recursors" "enableConsulNamespaces" "adminPartitions" "gossipEncryption" "tls" "acls"
      "federation" "metrics" "openshift" "peering" "meshProxy" "upgradeChecks" -}}
{{- $ignored := .Files.Lines "ignored.txt" -}}
{{- $foreign := list -}}
{{- range keys .Values.global | sortAlpha -}}
  {{- if not (or (has . $known) (has (printf "global.%s" .) $ignored)) }}{{ $foreign = append $foreign . }}{{ end -}}
{{- end -}}
{{- toJson $foreign -}}
{{- end -}}

{{/* (list MAP KEY FALLBACK): sets the key to the fallback unless it is a boolean. */}}
{{- define "consul.inherit" -}}
{{- if not (kindIs "bool" (get (index . 0) (index . 1))) -}}
  {{- $_ := set (index . 0) (index . 1) (not (not (index . 2))) -}}
{{- end -}}
{{- end -}}

{{/* (list ROOT PATH): the value at a dotted path as JSON, or nothing if it is null or missing. */}}
{{- define "consul.at" -}}
{{- $value := (index . 0).Values.AsMap -}}
{{- range splitList "." (index . 1) -}}
  {{- if kindIs "map" $value }}{{ $value = index $value . }}{{ else }}{{ $value = (dict).none }}{{ end -}}
{{- end -}}
{{- if not (kindIs "invalid" $value) }}{{ toJson $value }}{{ end -}}
{{- end -}}

{{/* The keys that show that the values were written for a chart before 1.0. */}}
{{- define "consul.oldKeys" -}}
{{- $found := list -}}
{{- range list "controller" "global.imageEnvoy" "global.adminPartitions.service" "connectInject.centralConfig" "server.enterpriseLicense"
      "global.peering.tokenGeneration" "connectInject.certs" "meshGateway.globalMode" "meshGateway.imageEnvoy" -}}
  {{- if include "consul.at" (list $ .) }}{{ $found = append $found . }}{{ end -}}
{{- end -}}
{{- join ", " $found -}}
{{- end -}}

{{/*
Names and settings that several templates derive from the values, as JSON:
  full, partition, secondary, acls    the name prefix, the admin partition, and two booleans
  caCert, caKey, gossipKey, bootstrapToken, replicationToken, serverToken, clientToken, snapshotToken, snapshotConfig, aclToken
                                      {name, key} of each Secret that the release uses; aclToken is the jobs' token
  serverCert                          the name of the servers' TLS Secret
  servers, namespaces                 as in config.json
  gateways                            the settings of every gateway, with defaults merged in
*/}}
{{- define "consul.derived" -}}
{{- $v := include "consul.values" . | fromJson -}}
{{- $g := $v.global -}}
{{- $full := include "consul.fullname" . -}}
{{- $primary := $g.federation.primaryDatacenter | default $g.datacenter -}}
{{- $imported := and $g.acls.replicationToken.secretName (not $g.acls.createReplicationToken) (not $g.federation.primaryDatacenter) -}}
{{- $d := dict "full" $full "acls" $g.acls.manageSystemACLs "secondary" (or (ne $primary $g.datacenter) (not (not $imported))) -}}
{{- $_ := set $d "partition" (ternary $g.adminPartitions.name "default" $g.adminPartitions.enabled) -}}

{{- $secrets := list -}}
{{- if $g.tls.enabled -}}
  {{- if or $v.server.enabled $g.tls.caCert.secretName -}}
    {{- $secrets = append $secrets (list "caCert" $g.tls.caCert "ca-cert" "tls.crt") -}}
  {{- end -}}
  {{- if or $g.tls.caKey.secretName (and $v.server.enabled (not $g.tls.caCert.secretName)) -}}
    {{- $secrets = append $secrets (list "caKey" $g.tls.caKey "ca-key" "tls.key") -}}
  {{- end -}}
  {{- $_ := set $d "serverCert" ($v.server.serverCert.secretName | default (printf "%s-server-cert" $full)) -}}
{{- end -}}
{{- if or $g.gossipEncryption.autoGenerate $g.gossipEncryption.secretName -}}
  {{- $secrets = append $secrets (list "gossipKey" $g.gossipEncryption "gossip-encryption-key" "key") -}}
{{- end -}}
{{- if or $g.acls.bootstrapToken.secretName (and $d.acls $v.server.enabled (not $d.secondary)) -}}
  {{- $secrets = append $secrets (list "bootstrapToken" $g.acls.bootstrapToken "bootstrap-acl-token" "token") -}}
{{- end -}}
{{- if or $g.acls.replicationToken.secretName (and $d.acls $g.acls.createReplicationToken) -}}
  {{- $secrets = append $secrets (list "replicationToken" $g.acls.replicationToken "acl-replication-acl-token" "token") -}}
{{- end -}}
{{- range $agent := list "server" "client" -}}
  {{- if and $d.acls (get $v $agent).enabled -}}
    {{- $secrets = append $secrets (list (printf "%sToken" $agent) dict (printf "%s-acl-token" $agent) "token") -}}
  {{- end -}}
{{- end -}}
{{- with $v.server.snapshotAgent -}}
  {{- if and .enabled $d.acls }}{{ $secrets = append $secrets (list "snapshotToken" dict "snapshot-agent-acl-token" "token") }}{{ end -}}
  {{- if and .enabled .configSecret.secretName }}{{ $secrets = append $secrets (list "snapshotConfig" .configSecret "" "") }}{{ end -}}
{{- end -}}
{{- range $secrets -}}
  {{- $given := index . 1 -}}
  {{- $name := $given.secretName | default (printf "%s-%s" $full (index . 2)) -}}
  {{- $_ := set $d (index . 0) (dict "name" $name "key" ($given.secretKey | default (index . 3))) -}}
{{- end -}}
{{- $_ := set $d "aclToken" ($d.bootstrapToken | default (and $d.secondary $d.replicationToken) | default nil) -}}

{{- $servers := dict "tls" $g.tls.enabled -}}
{{- $external := $v.externalServers -}}
{{- if $external.enabled -}}
  {{- $_ := merge $servers (dict "hosts" $external.hosts "httpPort" $external.httpsPort "grpcPort" $external.grpcPort) -}}
  {{- if and $g.tls.enabled $external.tlsServerName }}{{ $_ := set $servers "serverName" $external.tlsServerName }}{{ end -}}
{{- else -}}
  {{- $host := printf "%s-server-api.%s.svc" $full .Release.Namespace -}}
  {{- $_ := merge $servers (dict "hosts" (list $host) "httpPort" (ternary 8501 8500 $g.tls.enabled) "grpcPort" 8502) -}}
  {{- if $g.tls.enabled }}{{ $_ := set $servers "serverName" (printf "server.%s.%s" $g.datacenter $g.domain) }}{{ end -}}
{{- end -}}
{{- if and $d.caCert (not (and $external.enabled $external.useSystemRoots)) -}}
  {{- $_ := set $servers "caFile" "/consul/tls/ca/tls.crt" -}}
{{- end -}}
{{- $_ := set $d "servers" $servers -}}

{{- $mapping := $v.connectInject.consulNamespaces -}}
{{- if not $g.enableConsulNamespaces -}}
  {{- $_ := set $d "namespaces" "off" -}}
{{- else if $mapping.mirroringK8S -}}
  {{- $_ := set $d "namespaces" (dict "mirror" (dict "prefix" ($mapping.mirroringK8SPrefix | default ""))) -}}
{{- else -}}
  {{- $_ := set $d "namespaces" (dict "single" ($mapping.consulDestinationNamespace | default "default")) -}}
{{- end -}}

{{- $gateways := list -}}
{{- if $v.meshGateway.enabled -}}
  {{- $own := dict "kind" "mesh-gateway" "name" "mesh-gateway" "consulNamespace" "default" -}}
  {{- $gateways = append $gateways (mergeOverwrite (deepCopy $v.meshGateway) $own) -}}
{{- end -}}
{{- range $kind := list "ingress" "terminating" -}}
  {{- $section := get $v (printf "%sGateways" $kind) -}}
  {{- range ternary $section.gateways list $section.enabled -}}
    {{- $own := dict "kind" (printf "%s-gateway" $kind) "consulServiceName" .name "logLevel" $section.logLevel -}}
    {{- $gateway := mergeOverwrite (deepCopy $section.defaults) . $own -}}
    {{- $both := list $section.defaults.annotations .annotations -}}
    {{- $_ := set $gateway "annotations" (include "consul.merged" (dict "root" $ "values" $both) | fromJson) -}}
    {{- if not $g.enableConsulNamespaces }}{{ $_ := set $gateway "consulNamespace" "default" }}{{ end -}}
    {{- $gateways = append $gateways $gateway -}}
  {{- end -}}
{{- end -}}
{{- $_ := set $d "gateways" $gateways -}}
{{- toJson $d -}}
{{- end -}}

{{/* (dict root logLevel?): the log settings of a component, as JSON. */}}
{{- define "consul.log" -}}
{{- dict "level" (.logLevel | default .root.Values.global.logLevel | lower) "json" .root.Values.global.logJSON | toJson -}}
{{- end -}}

{{/* (dict root logLevel?): config.json, which the controller and catalog sync read. */}}
{{- define "consul.install" -}}
{{- $ := .root -}}
{{- $v := include "consul.values" $ | fromJson -}}
{{- $d := include "consul.derived" $ | fromJson -}}
{{- $g := $v.global -}}
{{- $install := dict "release" $.Release.Name "namespace" $.Release.Namespace "fullName" $d.full
      "image" (include "consul.imageOf" (list $ $g.imageConsulDataplane)) "imagePullPolicy" (include "consul.pullPolicy" $)
      "datacenter" $g.datacenter "domain" $g.domain "partition" $d.partition "servers" $d.servers "namespaces" $d.namespaces
      "log" (include "consul.log" . | fromJson) -}}
{{- if $d.acls -}}
  {{- $login := dict "method" (printf "%s-k8s-component-auth-method" $d.full) -}}
  {{- if and $d.secondary .global -}}
    {{- $login = dict "method" (printf "%s-%s" $login.method $g.datacenter) "datacenter" $g.federation.primaryDatacenter -}}
  {{- end -}}
  {{- $_ := set $install "login" $login -}}
{{- end -}}
{{/* The agents' settings stay out: extraConfig may hold secrets, and a change must not restart the controller. */}}
{{- $values := omit $v "server" "client" "ui" -}}
{{- $_ := set $values.global "extraLabels" (include "consul.merged" (dict "root" $ "values" (list $g.extraLabels)) | fromJson) -}}
{{- $_ := unset $values.global "upgradeChecks" -}}
{{- $_ := unset $values.global.gossipEncryption "stage" -}}
{{- $_ := set $values "server" (pick $v.server "enabled") -}}
{{- $_ := set $values "client" (pick $v.client "enabled") -}}
{{- set $install "values" $values | toPrettyJson -}}
{{- end -}}
