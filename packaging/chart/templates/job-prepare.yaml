{{- /* Before an install, upgrade or rollback: refuses an unsafe change, creates the Secrets that are missing, and checks external servers. */}}
{{- $v := include "consul.values" . | fromJson }}
{{- $d := include "consul.derived" . | fromJson }}
{{- $g := $v.global }}
{{- $plan := dict }}
{{- $write := list }}
{{- $more := "" }}

{{- $tokens := list $d.serverToken $d.clientToken $d.snapshotToken }}
{{- $required := dict }}
{{- with $d.snapshotConfig }}{{ $_ := set $required "server.snapshotAgent.configSecret" . }}{{ end }}
{{- if and $d.acls $v.server.enabled (not $d.secondary) }}
  {{- $tokens = append $tokens $d.bootstrapToken }}
{{- else if $d.bootstrapToken }}
  {{- $_ := set $required "global.acls.bootstrapToken" $d.bootstrapToken }}
{{- end }}
{{- if and $d.acls $g.acls.createReplicationToken }}
  {{- $tokens = append $tokens $d.replicationToken }}
{{- else if $d.replicationToken }}
  {{- $_ := set $required "global.acls.replicationToken" $d.replicationToken }}
{{- end }}
{{- with compact $tokens }}
  {{- $_ := set $plan "tokens" . }}
  {{- range . }}{{ $write = append $write .name }}{{ end }}
{{- end }}

{{- if $g.gossipEncryption.autoGenerate }}
  {{- $set := printf "%s-server" $d.full }}
  {{- $claim := printf "%s-%s-0" (printf "data-%s" .Release.Namespace | trunc 63 | trimSuffix "-") $set }}
  {{- $_ := set $plan "gossipKey" (dict "secret" $d.gossipKey "statefulSet" $set "claim" $claim) }}
  {{- $write = append $write $d.gossipKey.name }}
  {{- $more = list
        (dict "apiGroups" (list "") "resources" (list "persistentvolumeclaims") "verbs" (list "get") "resourceNames" (list $claim))
        (dict "apiGroups" (list "apps") "resources" (list "statefulsets") "verbs" (list "get") "resourceNames" (list $set)) | toYaml }}
{{- else if and $d.gossipKey (or $v.server.enabled $v.client.enabled) }}
  {{- $_ := set $required "global.gossipEncryption" $d.gossipKey }}
{{- end }}

{{- if $g.tls.enabled }}
  {{- $generate := and $v.server.enabled (not $g.tls.caCert.secretName) }}
  {{- if $generate }}{{ $write = concat $write (list $d.caCert.name $d.caKey.name) }}{{ end }}
  {{- range $name := list "caCert" "caKey" }}
    {{- if (get $g.tls $name).secretName }}{{ $_ := set $required (printf "global.tls.%s" $name) (get $d $name) }}{{ end }}
  {{- end }}
  {{- if and $v.server.enabled $v.server.serverCert.secretName }}
    {{- $_ := set $required "server.serverCert" (dict "name" $d.serverCert "key" "tls.crt") }}
  {{- else if $v.server.enabled }}
    {{- $names := list (printf "*.server.%s.%s" $g.datacenter $g.domain) }}
    {{- range $service := list "server" "server-api" "ui" }}
      {{- range list "" (printf ".%s" $.Release.Namespace) (printf ".%s.svc" $.Release.Namespace) }}
        {{- $names = append $names (printf "%s-%s%s" $d.full $service .) }}
        {{- if eq $service "server" }}{{ $names = append $names (printf "*.%s-server%s" $d.full .) }}{{ end }}
      {{- end }}
    {{- end }}
    {{- $_ := set $plan "ca" (dict "cert" $d.caCert "key" $d.caKey "generate" $generate "domain" $g.domain) }}
    {{- $_ := set $plan "serverCert" (dict "secret" $d.serverCert "datacenter" $g.datacenter
          "dnsNames" (concat $names ($g.tls.serverAdditionalDNSSANs | default list)) "addresses" ($g.tls.serverAdditionalIPSANs | default list)) }}
    {{- $write = append $write $d.serverCert }}
  {{- end }}
{{- end }}

{{- if $v.externalServers.enabled }}
  {{- $_ := set $plan "external" (dict "servers" $d.servers "partition" $d.partition "token" $d.bootstrapToken) }}
{{- end }}
{{- $read := list }}
{{- with $required }}
  {{- $_ := set $plan "required" . }}
  {{- range . }}{{ $read = append $read .name }}{{ end }}
{{- end }}

{{- $checks := $g.upgradeChecks }}
{{- $everywhere := false }}
{{- if and (or $v.server.enabled $v.client.enabled) (or $checks.servers $checks.proxies) }}
  {{- $change := dict "selector" (printf "app=consul,release=%s,component in (server,client)" .Release.Name)
        "replicas" (ternary (int $v.server.replicas) 0 $v.server.enabled) "checksServers" $checks.servers }}
  {{- range $agent := list "server" "client" }}
    {{- if (get $v $agent).enabled }}{{ $_ := set $change $agent (include "consul.agentStages" (dict "root" $ "agent" $agent) | fromJson) }}{{ end }}
  {{- end }}
  {{- $everywhere = and $checks.proxies $v.server.enabled $v.connectInject.enabled (or $d.acls $g.tls.enabled) }}
  {{- if $everywhere }}{{ $_ := set $change "proxies" $d.servers }}{{ end }}
  {{- $_ := set $plan "change" $change }}
  {{- $more = printf "%s\n%s" $more `- {apiGroups: [""], resources: [pods], verbs: [list]}` }}
{{- end }}

{{- if $plan }}
{{- $hook := "pre-install,pre-upgrade,pre-rollback" }}
{{ include "consul.serviceAccount" (dict "root" . "component" "prepare" "hook" $hook) }}
{{- if $everywhere }}
---
{{ include "consul.role" (dict "root" . "component" "prepare" "hook" $hook "cluster" true "rules" `- {apiGroups: [""], resources: [pods], verbs: [list]}`) }}
{{- end }}
{{- if or $read $write $more }}
---
{{ include "consul.role" (dict "root" . "component" "prepare" "hook" $hook
      "rules" (printf "%s\n%s" (include "consul.secretRules" (dict "read" $read "write" $write)) $more)) }}
{{- end }}
---
{{ include "consul.job" (dict "root" . "component" "prepare" "job" "prepare" "plan" $plan "hook" $hook
      "annotations" $g.tls.annotations "securityContext" $v.server.containerSecurityContext.tlsInit) }}
{{- end }}
