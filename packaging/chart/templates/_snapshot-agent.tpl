{{/* (dict root data): the snapshot agent's container in a server's pod. `data` names the server's volume. */}}
{{- define "consul.snapshotContainer" -}}
{{- $d := include "consul.derived" .root | fromJson -}}
{{- $g := .root.Values.global -}}
{{- $s := .root.Values.server -}}
{{- $own := $s.snapshotAgent -}}
- name: consul-snapshot-agent
  {{- include "consul.container" (dict "root" .root "images" (list $s.image) "resources" $own.resources "securityContext" $s.containerSecurityContext.server) | nindent 2 }}
  command:
    - /bin/sh
    - -ec
    - |
      {{- if $own.caCert }}
      export SSL_CERT_FILE=/tmp/ca-certificates.crt
      { cat /etc/ssl/certs/ca-certificates.crt; printf '%s\n' "$STORAGE_CA"; } >$SSL_CERT_FILE
      {{- end }}
      # The working directory is the default destination.
      mkdir -p /consul/data/backups
      cd /consul/data/backups
      exec praetor snapshot agent "$@"
    - snapshot-agent
    - -metrics-addr={{ if not $g.metrics.enabled }}127.0.0.1{{ end }}:9501
    - -log-level={{ $s.logLevel | default $g.logLevel }}
    - -log-json={{ $g.logJSON }}
    {{- with $own.interval }}
    - -interval={{ . }}
    {{- end }}
    {{- if $d.snapshotConfig }}
    - -config-dir=/consul/config
    {{- end }}
    {{- range $own.extraVolumes }}
    {{- if .load }}
    - -config-dir=/consul/userconfig/{{ .name }}
    {{- end }}
    {{- end }}
  env:
    {{- if $g.tls.enabled }}
    - {name: CONSUL_HTTP_ADDR, value: "https://localhost:8501"}
    - {name: CONSUL_CACERT, value: /consul/tls/ca/tls.crt}
    - {name: CONSUL_TLS_SERVER_NAME, value: {{ quote $d.servers.serverName }}}
    {{- else }}
    - {name: CONSUL_HTTP_ADDR, value: "http://127.0.0.1:8500"}
    {{- end }}
    {{- if $d.snapshotToken }}
    - {name: CONSUL_HTTP_TOKEN_FILE, value: /consul/secrets/token}
    {{- end }}
    {{- with $own.caCert }}
    - {name: STORAGE_CA, value: {{ quote . }}}
    {{- end }}
  {{- if $g.metrics.enabled }}
  ports:
    - {name: backup-metrics, containerPort: 9501}
  {{- end }}
  volumeMounts:
    - {name: {{ .data }}, mountPath: /consul/data}
    - {name: snapshot-tmp, mountPath: /tmp}
    {{- if $d.snapshotConfig }}
    - {name: snapshot-config, mountPath: /consul/config, readOnly: true}
    {{- end }}
    {{- if $d.snapshotToken }}
    - {name: snapshot-token, mountPath: /consul/secrets, readOnly: true}
    {{- end }}
    {{- include "consul.caMount" $d | nindent 4 }}
    {{- include "consul.extraMounts" $own.extraVolumes | replace "name: userconfig-" "name: snapshot-user-" | nindent 4 }}
{{- end -}}

{{/* The snapshot agent's volumes. Their names differ from the server's, because both may mount one Secret. */}}
{{- define "consul.snapshotVolumes" -}}
{{- $d := include "consul.derived" . | fromJson -}}
- {name: snapshot-tmp, emptyDir: {}}
{{- with $d.snapshotConfig }}
- name: snapshot-config
  secret: {secretName: {{ quote .name }}, items: [{key: {{ quote .key }}, path: config.{{ ternary "hcl" "json" (hasSuffix ".hcl" .key) }}}]}
{{- end }}
{{- with $d.snapshotToken }}
- name: snapshot-token
  secret: {secretName: {{ quote .name }}, items: [{key: {{ quote .key }}, path: token}]}
{{- end }}
{{- include "consul.extraVolumes" .Values.server.snapshotAgent.extraVolumes | replace "- name: userconfig-" "- name: snapshot-user-" }}
{{- end -}}

{{/* Keeps the server running for up to 15 s so that the snapshot agent can release its lock and deregister. */}}
{{- define "consul.snapshotPreStop" -}}
timeout 15 sh -c 'while curl -s --noproxy "*" -o /dev/null http://127.0.0.1:9501/metrics; do sleep 0.2; done'
{{- end -}}
