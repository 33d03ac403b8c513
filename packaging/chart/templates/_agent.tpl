{{/* (dict root agent): the configuration files of the `server` or `client` agents, as the data of a ConfigMap. */}}
{{- define "consul.agentConfig" -}}
{{- $ := .root -}}
{{- $v := include "consul.values" $ | fromJson -}}
{{- $d := include "consul.derived" $ | fromJson -}}
{{- $g := $v.global -}}
{{- $own := get $v .agent -}}
{{- $server := eq .agent "server" -}}
{{- $grpc := ternary 8502 -1 (or $server $own.grpc) -}}
{{- $ports := dict "grpc" $grpc "grpc_tls" -1 -}}
{{- $c := dict "datacenter" $g.datacenter "domain" $g.domain "data_dir" "/consul/data" "bind_addr" "0.0.0.0" "client_addr" "0.0.0.0"
      "log_level" ($own.logLevel | default $g.logLevel) "log_json" $g.logJSON "recursors" ($g.recursors | default list)
      "retry_interval" "5s" "ports" $ports -}}

{{- if $g.tls.enabled -}}
  {{- $_ := mergeOverwrite $ports (dict "https" 8501 "http" (ternary -1 8500 $g.tls.httpsOnly) "grpc" (ternary $grpc -1 (eq $g.tls.stage "permissive")) "grpc_tls" $grpc) -}}
  {{- $defaults := dict "ca_file" "/consul/tls/ca/tls.crt" -}}
  {{- $tls := dict "defaults" $defaults -}}
  {{- if or $server (not $g.tls.enableAutoEncrypt) -}}
    {{- $_ := merge $defaults (dict "cert_file" "/consul/tls/agent/tls.crt" "key_file" "/consul/tls/agent/tls.key") -}}
  {{- else -}}
    {{- $_ := set $tls "grpc" (dict "use_auto_cert" true) -}}
  {{- end -}}
  {{- if $g.tls.verify -}}
    {{- $_ := set $defaults "verify_outgoing" true -}}
    {{- $_ := set $tls "internal_rpc" (dict "verify_incoming" $server "verify_server_hostname" true) -}}
  {{- end -}}
  {{- if $g.tls.enableAutoEncrypt -}}
    {{- $_ := set $c "auto_encrypt" (ternary (dict "allow_tls" true) (dict "tls" true "ip_san" (list "HOST_IP" "POD_IP")) $server) -}}
  {{- end -}}
  {{- $_ := set $c "tls" $tls -}}
{{- end -}}

{{- if and $d.gossipKey (ne $g.gossipEncryption.stage "enforce") -}}
  {{- $_ := merge $c (dict "encrypt_verify_incoming" false "encrypt_verify_outgoing" (eq $g.gossipEncryption.stage "send")) -}}
{{- end -}}

{{- if $d.acls -}}
  {{- $_ := set $c "acl" (dict "enabled" true "default_policy" (ternary "allow" "deny" (eq $g.acls.stage "permissive")) "down_policy" "extend-cache") -}}
{{- end -}}
{{- with $g.federation.primaryDatacenter }}{{ $_ := set $c "primary_datacenter" . }}{{ end -}}

{{- with $g.metrics -}}
{{- if and .enabled .enableAgentMetrics -}}
  {{- $filter := list -}}
  {{- range .prefixFilter.allowList }}{{ $filter = append $filter (printf "+%s" .) }}{{ end -}}
  {{- range .prefixFilter.blockList }}{{ $filter = append $filter (printf "-%s" .) }}{{ end -}}
  {{- $_ := set $c "telemetry" (dict "prometheus_retention_time" .agentMetricsRetentionTime "prefix_filter" $filter
        "disable_hostname" .disableAgentHostName "enable_host_metrics" .enableHostMetrics) -}}
{{- end -}}
{{- end -}}

{{- if $server -}}
  {{- $count := int ($own.bootstrapExpect | default $own.replicas) -}}
  {{- $limits := $own.limits.requestLimits -}}
  {{- $_ := set $ports "serf_lan" $own.ports.serflan.port -}}
  {{- /* A server that restarts keeps its vote, so the quorum never shrinks during an upgrade. One that is removed for good gets SIGINT. */ -}}
  {{- $_ := mergeOverwrite $c (dict "server" true "bootstrap_expect" $count "leave_on_terminate" false "skip_leave_on_interrupt" false
        "enable_debug" $own.enableAgentDebug
        "autopilot" (dict "min_quorum" (add1 (div $count 2)))
        "connect" (dict "enabled" $own.connect "enable_mesh_gateway_wan_federation" $g.federation.enabled)
        "limits" (dict "request_limits" (dict "mode" $limits.mode "read_rate" $limits.readRate "write_rate" $limits.writeRate))) -}}
  {{- with $g.federation.primaryGateways }}{{ $_ := set $c "primary_gateways" . }}{{ end -}}
  {{- if $v.ui.enabled -}}
    {{- $ui := dict "enabled" true -}}
    {{- if $v.ui.metrics.enabled -}}
      {{- $_ := merge $ui (dict "metrics_provider" $v.ui.metrics.provider "metrics_proxy" (dict "base_url" $v.ui.metrics.baseURL)) -}}
    {{- end -}}
    {{- with $v.ui.dashboardURLTemplates.service }}{{ $_ := set $ui "dashboard_url_templates" (dict "service" .) }}{{ end -}}
    {{- $_ := set $c "ui_config" $ui -}}
  {{- end -}}
  {{- if $own.auditLogs.enabled -}}
    {{- $audit := dict "enabled" true -}}
    {{- range $own.auditLogs.sinks }}{{ $_ := merge $audit (dict "sink" (dict .name (omit . "name"))) }}{{ end -}}
    {{- $_ := set $c "audit" $audit -}}
  {{- end -}}
{{- else -}}
  {{- $join := list (printf "%s-server.%s.svc:%d" $d.full $.Release.Namespace (int $v.server.ports.serflan.port)) -}}
  {{- $_ := set $c "retry_join" ($own.join | default (ternary $v.externalServers.hosts $join $v.externalServers.enabled)) -}}
  {{- if $g.adminPartitions.enabled }}{{ $_ := set $c "partition" $d.partition }}{{ end -}}
{{- end -}}

{{- $extra := $own.extraConfig | default "{}" -}}
{{- $extra = ternary (include "consul.block" (dict "root" $ "value" $extra)) (toPrettyJson $extra) (kindIs "string" $extra) -}}
{{- with (fromJson $extra).Error }}{{ fail (printf "%s.extraConfig is not a JSON object: %s" (ternary "server" "client" $server) .) }}{{ end -}}
{{- dict "agent.json" (toPrettyJson $c) "extra.json" $extra | toYaml -}}
{{- end -}}

{{/* (dict root agent): the stages of the features that the chart has turned on, as JSON. `extraConfig` may have changed them. */}}
{{- define "consul.agentStages" -}}
{{- $g := (include "consul.values" .root | fromJson).global -}}
{{- $d := include "consul.derived" .root | fromJson -}}
{{- $files := include "consul.agentConfig" . | fromYaml -}}
{{- $own := get $files "agent.json" | fromJson -}}
{{- $extra := get $files "extra.json" | fromJson -}}
{{- $stages := dict "gossip" "off" "tls" "off" "acls" "off" -}}
{{- if $d.gossipKey -}}
  {{- $incoming := dig "encrypt_verify_incoming" (dig "encrypt_verify_incoming" true $own) $extra -}}
  {{- $outgoing := dig "encrypt_verify_outgoing" (dig "encrypt_verify_outgoing" true $own) $extra -}}
  {{- $_ := set $stages "gossip" (ternary "accept" (ternary "send" "enforce" (not $incoming)) (not $outgoing)) -}}
{{- end -}}
{{- if $g.tls.enabled -}}
  {{- $outgoing := dig "tls" "internal_rpc" "verify_outgoing" (dig "tls" "defaults" "verify_outgoing" (dig "verify_outgoing" $g.tls.verify $extra) $extra) $extra -}}
  {{- $_ := set $stages "tls" (ternary (ternary "permissive" "unverified" (eq $g.tls.stage "permissive")) "enforce" (not $outgoing)) -}}
{{- end -}}
{{- if $d.acls -}}
  {{- $_ := set $stages "acls" (ternary "permissive" "enforce" (eq (dig "acl" "default_policy" $own.acl.default_policy $extra) "allow")) -}}
{{- end -}}
{{- toJson $stages -}}
{{- end -}}

{{/* (dict root agent): the Secret keys that an agent's configuration includes, by file name, as JSON. */}}
{{- define "consul.agentSecrets" -}}
{{- $d := include "consul.derived" .root | fromJson -}}
{{- $token := get $d (printf "%sToken" .agent) -}}
{{- $all := dict "encrypt" $d.gossipKey "agent" $token "dns" $token -}}
{{- if eq .agent "server" -}}
  {{- if $d.secondary }}{{ $_ := set $all "replication" $d.replicationToken -}}
  {{- else if $d.acls }}{{ $_ := set $all "initial_management" $d.bootstrapToken }}{{ end -}}
{{- end -}}
{{- range $name, $secret := $all }}{{ if not $secret }}{{ $_ := unset $all $name }}{{ end }}{{ end -}}
{{- toJson $all -}}
{{- end -}}

{{/*
(dict root agent): the start of the agent's script, which assembles its configuration in memory and its flags in "$@".
printf is a shell builtin, so no secret appears on a command line.
*/}}
{{- define "consul.agentScript" -}}
for file in agent extra; do
  sed "s|HOST_IP|$HOST_IP|g; s|POD_IP|$POD_IP|g; s|HOSTNAME|$POD_NAME|g" /consul/config/$file.json >/consul/run/$file.json
done
{{- range $name, $_ := include "consul.agentSecrets" . | fromJson }}
printf '{{ if eq $name "encrypt" }}{"encrypt": "%s"}{{ else }}{"acl": {"tokens": {"{{ $name }}": "%s"}}}{{ end }}' "$(cat /consul/secrets/{{ $name }})" >/consul/run/chart-{{ $name }}.json
{{- end }}
{{- /* A stored keyring outlives the setting. It is deleted only if it came from this chart, and no other setting has a key. */}}
{{- if (include "consul.derived" .root | fromJson).gossipKey }}
true >/consul/data/chart-gossip-key || true
{{- else }}
if [ -e /consul/data/chart-gossip-key ] && ! grep -qsE '(^|[^_[:alnum:]])encrypt"? *[:=]' /consul/run/extra.json /consul/userconfig/*/*; then
  rm -f /consul/data/serf/*.keyring /consul/data/chart-gossip-key
fi
{{- end }}
set -- -config-dir=/consul/run
{{- range (get .root.Values .agent).extraVolumes }}{{ if .load }} -config-dir=/consul/userconfig/{{ .name }}{{ end }}{{ end }}
{{- end -}}

{{/* (dict root agent): the annotations of an agent's pod, as JSON. */}}
{{- define "consul.agentAnnotations" -}}
{{- $g := (include "consul.values" .root | fromJson).global -}}
{{- $files := include "consul.agentConfig" . -}}
{{- $annotations := dict "consul.hashicorp.com/config-checksum" (sha256sum $files)
      "consul.hashicorp.com/agent-config" (get (fromYaml $files) "agent.json" | fromJson | toJson)
      "consul.hashicorp.com/stages" (include "consul.agentStages" .) -}}
{{- if and $g.metrics.enabled $g.metrics.enableAgentMetrics -}}
  {{- $https := and $g.tls.enabled $g.tls.httpsOnly -}}
  {{- $_ := merge $annotations (dict "prometheus.io/scrape" "true" "prometheus.io/path" "/v1/agent/metrics"
        "prometheus.io/port" (ternary "8501" "8500" $https) "prometheus.io/scheme" (ternary "https" "http" $https)) -}}
{{- end -}}
{{- toJson $annotations -}}
{{- end -}}

{{/* (dict root agent): the environment, readiness probe and mounts of an agent's container. */}}
{{- define "consul.agentContainer" -}}
{{- $d := include "consul.derived" .root | fromJson -}}
{{- $own := get .root.Values .agent -}}
{{- $tls := .root.Values.global.tls.enabled -}}
env:
  {{- include "consul.podEnv" . | nindent 2 }}
  {{- if $tls }}
  - {name: CONSUL_HTTP_ADDR, value: "https://localhost:8501"}
  - {name: CONSUL_CACERT, value: /consul/tls/ca/tls.crt}
  {{- if not .certificate }}
  {{- /* With auto-encrypt, the mesh CA has signed the agent's certificate. Commands in the pod reach it over loopback. */}}
  - {name: CONSUL_HTTP_SSL_VERIFY, value: "false"}
  {{- end }}
  {{- end }}
  {{- range $name, $value := $own.extraEnvironmentVars }}
  - {name: {{ quote $name }}, value: {{ quote $value }}}
  {{- end }}
{{- with $own.livenessProbe }}
livenessProbe: {{ toJson . }}
{{- end }}
{{- if $own.readinessProbe }}
readinessProbe: {{ toJson $own.readinessProbe }}
{{- else }}
{{- /* A linearizable read, which needs no token: it succeeds once there is a leader and this server has caught up with it. */}}
readinessProbe:
  httpGet: {path: /v1/catalog/service/readiness-probe, port: {{ ternary 8501 8500 $tls }}, scheme: {{ ternary "HTTPS" "HTTP" $tls }}}
  periodSeconds: 1
  timeoutSeconds: 5
  failureThreshold: 3
{{- if eq .agent "server" }}
{{- /*
If a server were ready before it votes at its present address, the next one could be evicted. One that has been in step with a leader for
90 s without a vote is meant to have none: a read replica, a spare in its zone, or one that waits for more of its version.
*/}}
startupProbe:
  exec:
    command:
      - /bin/sh
      - -c
      - |
        get() { curl -fsSk --noproxy '*' -m 2 "{{ ternary "https://localhost:8501" "http://localhost:8500" $tls }}/v1/$1"; }
        own=${{ ternary "HOST_IP" "POD_IP" $own.exposeGossipAndRPCPorts }}
        get 'status/peers?voters' | grep -qF -e "\"$own:" -e "[$own]:" && exit
        get catalog/service/readiness-probe >/dev/null || { rm -f /tmp/in-step; exit 1; }
        [ -s /tmp/in-step ] || date +%s >/tmp/in-step
        echo "this server does not vote yet"
        [ $(($(date +%s) - $(cat /tmp/in-step))) -ge 90 ]
  periodSeconds: 1
  timeoutSeconds: 5
  failureThreshold: 2147483647
{{- end }}
{{- end }}
volumeMounts:
  - {name: {{ .data }}, mountPath: /consul/data}
  - {name: config, mountPath: /consul/config, readOnly: true}
  - {name: run, mountPath: /consul/run}
  - {name: tmp, mountPath: /tmp}
  {{- if include "consul.agentSecrets" . | fromJson }}
  - {name: secrets, mountPath: /consul/secrets, readOnly: true}
  {{- end }}
  {{- include "consul.caMount" $d | nindent 2 }}
  {{- if .certificate }}
  - {name: certificate, mountPath: /consul/tls/agent, readOnly: true}
  {{- end }}
  {{- include "consul.extraMounts" $own.extraVolumes | nindent 2 }}
{{- end -}}

{{/* (dict root agent): the volumes that servers and clients share. */}}
{{- define "consul.agentVolumes" -}}
{{- $d := include "consul.derived" .root | fromJson -}}
- name: config
  projected:
    sources:
      {{- /*
      agent.json must match the pod's volumes and probes, also when the pod restarts before a rollout has reached it. The ConfigMap
      changes at once, and keeps its copy for the pods of chart 0.3.0. extra.json may hold secrets, so it is no annotation.
      */}}
      - downwardAPI: {items: [{path: agent.json, fieldRef: {fieldPath: "metadata.annotations['consul.hashicorp.com/agent-config']"}}]}
      - configMap: {name: {{ $d.full }}-{{ .agent }}-config, items: [{key: extra.json, path: extra.json}]}
- {name: run, emptyDir: {medium: Memory}}
- {name: tmp, emptyDir: {}}
{{- with include "consul.agentSecrets" . | fromJson }}
- name: secrets
  projected:
    sources:
      {{- range $name, $secret := . }}
      - secret: {name: {{ quote $secret.name }}, items: [{key: {{ quote $secret.key }}, path: {{ $name }}}]}
      {{- end }}
{{- end }}
{{ include "consul.caVolume" $d }}
{{- include "consul.extraVolumes" (get .root.Values .agent).extraVolumes }}
{{- end -}}
