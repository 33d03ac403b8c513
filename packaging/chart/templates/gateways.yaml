{{- /* Mesh, ingress and terminating gateways. The controller registers their pods from the annotations. */}}
{{- $d := include "consul.derived" . | fromJson }}
{{- $g := .Values.global }}
{{- range $gateway := $d.gateways }}
{{- $service := .service | default dict }}
{{- $facts := dict "gateway-kind" .kind "gateway-consul-service-name" .consulServiceName "gateway-namespace" .consulNamespace }}
{{- $ports := list }}
{{- if eq .kind "mesh-gateway" }}
  {{- $ports = list (dict "name" "gateway" "port" $service.port "target" .containerPort "nodePort" $service.nodePort "hostPort" .hostPort) }}
  {{- $wanPort := .wanAddress.port }}
  {{- if eq .wanAddress.source "Service" }}{{ $wanPort = ternary $service.nodePort $service.port (eq $service.type "NodePort") }}{{ end }}
  {{- $_ := merge $facts (dict "mesh-gateway-container-port" .containerPort "gateway-wan-address-source" .wanAddress.source "gateway-wan-port" $wanPort) }}
  {{- with .wanAddress.static }}{{ $_ := set $facts "gateway-wan-address-static" . }}{{ end }}
  {{- if $g.federation.enabled }}{{ $_ := set $facts "service-meta-consul-wan-federation" "1" }}{{ end }}
{{- else if eq .kind "ingress-gateway" }}
  {{- range $i, $port := $service.ports }}
    {{- $ports = append $ports (dict "name" (printf "gateway-%d" $i) "port" .port "target" .port "nodePort" .nodePort) }}
  {{- end }}
  {{- $first := first $ports }}
  {{- $_ := merge $facts (dict "gateway-wan-address-source" "Service" "gateway-wan-port" (ternary $first.nodePort $first.port (eq $service.type "NodePort"))) }}
{{- else }}
  {{- $ports = list (dict "name" "gateway" "port" 80 "target" 8443) }}
{{- end }}

{{- $annotations := dict }}
{{- range $key, $value := $facts }}{{ $_ := set $annotations (printf "consul.hashicorp.com/%s" $key) $value }}{{ end }}
{{- $grace := int (.terminationGracePeriodSeconds | default 10) }}
{{- $sidecar := dict "servers" $d.servers "partition" $d.partition "namespace" .consulNamespace "readyPort" 21000
      "log" (include "consul.log" (dict "root" $ "logLevel" .logLevel) | fromJson)
      "lifecycle" (dict "shutdownGraceSeconds" (max 0 (sub $grace 2))) }}
{{- $given := include "consul.map" (dict "root" $ "value" .annotations) | fromJson }}
{{- $proxy := get $given "consul.hashicorp.com/mesh-proxy" | default $g.meshProxy | default "auto" | toString }}
{{- if not (has $proxy (list "auto" "envoy" "built-in")) }}
  {{- fail (printf "the annotation consul.hashicorp.com/mesh-proxy of gateway %s must be auto, envoy or built-in" .name) }}
{{- end }}
{{- /* Omit the default, because older images reject this field. */}}
{{- if ne $proxy "auto" }}{{ $_ := set $sidecar "meshProxy" $proxy }}{{ end }}
{{- if $d.acls }}{{ $_ := set $sidecar "login" (dict "method" (printf "%s-k8s-component-auth-method" $d.full)) }}{{ end }}
{{- if and $g.metrics.enabled $g.metrics.enableGatewayMetrics }}
  {{- $_ := set $sidecar "metrics" (dict "port" 20200 "path" "/metrics") }}
  {{- $_ := merge $annotations (dict "prometheus.io/scrape" "true" "prometheus.io/port" "20200" "prometheus.io/path" "/metrics") }}
{{- end }}

{{- $privileged := false }}
{{- range $ports }}{{ if lt (int .target) 1024 }}{{ $privileged = true }}{{ end }}{{ end }}
{{- $own := dict (printf "%s-name" .kind) (printf "%s-%s" $d.full .name) }}
{{- $selector := merge (include "consul.selector" (dict "root" $ "component" .kind) | fromYaml) $own }}
{{- $labels := merge (dict "consul.hashicorp.com/connect-inject-managed-by" "consul-k8s-endpoints-controller") $own }}
---
{{ include "consul.serviceAccount" (dict "root" $ "component" .kind "name" .name "settings" .) }}
{{- if ne (toString $service.enabled) "false" }}
---
apiVersion: v1
kind: Service
{{ include "consul.metadata" (dict "root" $ "component" .kind "name" .name "extra" $own "annotations" $service.annotations) }}
spec:
  {{- include "consul.serviceSpec" (dict "root" $ "settings" $service) | nindent 2 }}
  selector: {{- toYaml $selector | nindent 4 }}
  ports:
    {{- range $ports }}
    {{ include "consul.servicePort" (list .name .port .target .nodePort $service.type) }}
    {{- end }}
{{- end }}
---
apiVersion: apps/v1
kind: Deployment
{{ include "consul.metadata" (dict "root" $ "component" .kind "name" .name "extra" $own) }}
spec:
  replicas: {{ int .replicas }}
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  template:
    {{- $settings := set (deepCopy .) "securityContext" (dict "runAsNonRoot" true "runAsUser" 100 "runAsGroup" 1000 "fsGroup" 1000) }}
    {{- if and $privileged (not .hostNetwork) }}
      {{- /* Use a sysctl, because a non-root process would not receive an added capability. */}}
      {{- $_ := set $settings.securityContext "sysctls" (list (dict "name" "net.ipv4.ip_unprivileged_port_start" "value" "0")) }}
    {{- end }}
    {{- include "consul.podMetadata" (dict "root" $ "component" .kind "settings" . "labels" $labels "annotations" $annotations) | nindent 4 }}
    spec:
      {{- include "consul.podSpec" (dict "root" $ "account" .name "settings" $settings) | nindent 6 }}
      terminationGracePeriodSeconds: {{ $grace }}
      containers:
        - name: {{ .kind }}
          {{- include "consul.container" (dict "root" $ "images" (list $g.imageConsulDataplane) "resources" .resources) | nindent 10 }}
          command: [praetor-k8s, sidecar]
          env:
            {{- include "consul.podEnv" . | nindent 12 }}
            - name: PRAETOR_SIDECAR
              value: {{ toJson $sidecar | quote }}
          ports:
            - {name: gateway-health, containerPort: 21000}
            {{- range $ports }}
            - {name: {{ .name }}, containerPort: {{ int .target }}{{ with .hostPort }}, hostPort: {{ int . }}{{ end }}}
            {{- end }}
          readinessProbe:
            httpGet: {path: /ready, port: gateway-health}
            periodSeconds: 1
            timeoutSeconds: 5
          volumeMounts:
            - {name: data, mountPath: /consul/connect-inject}
            {{- include "consul.caMount" $d | nindent 12 }}
            {{- include "consul.extraMounts" .extraVolumes | nindent 12 }}
      volumes:
        - {name: data, emptyDir: {medium: Memory}}
        {{- include "consul.caVolume" $d | nindent 8 }}
        {{- include "consul.extraVolumes" .extraVolumes | nindent 8 }}
{{- end }}
