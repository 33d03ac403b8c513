{{- $v := include "consul.values" . | fromJson }}
{{- if $v.server.enabled }}
{{- $d := include "consul.derived" . | fromJson }}
{{- $s := $v.server }}
{{- $tls := $v.global.tls }}
{{- $http := not (and $tls.enabled $tls.httpsOnly) }}
{{- $serf := int $s.ports.serflan.port }}
{{- $data := printf "data-%s" .Release.Namespace | trunc 63 | trimSuffix "-" }}
{{- $this := dict "root" . "component" "server" }}
{{- $agent := dict "root" . "agent" "server" "data" $data "certificate" $tls.enabled }}
{{ include "consul.serviceAccount" (dict "root" . "component" "server" "settings" $s) }}
---
# A server that stops asks whether it is removed for good.
{{ include "consul.role" (dict "root" . "component" "server"
      "rules" (printf `- {apiGroups: [apps], resources: [statefulsets/scale], verbs: [get], resourceNames: [%s-server]}` $d.full)) }}
---
apiVersion: v1
kind: ConfigMap
{{ include "consul.metadata" (dict "root" . "component" "server" "name" "server-config") }}
data: {{- include "consul.agentConfig" $agent | nindent 2 }}
---
# Gives each server a DNS name. Servers must find each other before they can be ready.
apiVersion: v1
kind: Service
{{ include "consul.metadata" (dict "root" . "component" "server" "annotations" $s.service.annotations) }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "consul.selector" $this | nindent 4 }}
  ports:
    {{- if $http }}
    - {name: http, port: 8500}
    {{- end }}
    {{- if $tls.enabled }}
    - {name: https, port: 8501}
    {{- end }}
    - {name: grpc, port: 8502}
    - {name: server, port: 8300}
    - {name: serflan-tcp, port: {{ $serf }}}
    - {name: serflan-udp, port: {{ $serf }}, protocol: UDP}
    - {name: serfwan-tcp, port: 8302}
    - {name: serfwan-udp, port: 8302, protocol: UDP}
    - {name: dns-tcp, port: 8600}
    - {name: dns-udp, port: 8600, protocol: UDP}
---
# The address that components and sidecars use. It never changes, and leads only to servers that are ready.
apiVersion: v1
kind: Service
{{ include "consul.metadata" (dict "root" . "component" "server" "name" "server-api") }}
spec:
  selector: {{- include "consul.selector" $this | nindent 4 }}
  ports:
    {{- /* A named port leads only to the pods that have it, which matters while TLS is turned on or off. */}}
    {{- if or (not $tls.enabled) (eq $tls.stage "permissive") }}
    - {name: http, port: 8500, targetPort: http}
    {{- end }}
    {{- if $tls.enabled }}
    - {name: https, port: 8501, targetPort: https}
    {{- end }}
    - {name: grpc, port: 8502}
{{- with $s.exposeService }}
{{- if .enabled }}
---
apiVersion: v1
kind: Service
{{ include "consul.metadata" (dict "root" $ "component" "server" "name" "expose-servers" "annotations" .annotations) }}
spec:
  type: {{ .type }}
  selector: {{- include "consul.selector" $this | nindent 4 }}
  ports:
    {{- if $http }}
    {{ include "consul.servicePort" (list "http" 8500 8500 .nodePort.http .type) }}
    {{- end }}
    {{- if $tls.enabled }}
    {{ include "consul.servicePort" (list "https" 8501 8501 .nodePort.https .type) }}
    {{- end }}
    {{ include "consul.servicePort" (list "serflan" 8301 $serf .nodePort.serf .type) }}
    {{ include "consul.servicePort" (list "rpc" 8300 8300 .nodePort.rpc .type) }}
    {{ include "consul.servicePort" (list "grpc" 8502 8502 .nodePort.grpc .type) }}
{{- end }}
{{- end }}
{{- if $s.disruptionBudget.enabled }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "consul.metadata" $this }}
spec:
  maxUnavailable: {{ include "consul.at" (list . "server.disruptionBudget.maxUnavailable") | default (ternary 1 0 (ge (int $s.replicas) 3)) }}
  selector:
    matchLabels: {{- include "consul.selector" $this | nindent 6 }}
{{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
{{ include "consul.metadata" $this }}
spec:
  serviceName: {{ $d.full }}-server
  replicas: {{ int $s.replicas }}
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: {partition: {{ int $s.updatePartition }}}
  {{- with $s.persistentVolumeClaimRetentionPolicy }}
  persistentVolumeClaimRetentionPolicy: {{ toJson . }}
  {{- end }}
  selector:
    matchLabels: {{- include "consul.selector" $this | nindent 6 }}
  template:
    {{- include "consul.podMetadata" (dict "root" . "component" "server" "settings" $s "labels" (dict "hasDNS" "true")
          "annotations" (include "consul.agentAnnotations" $agent | fromJson)) | nindent 4 }}
    spec:
      {{- include "consul.podSpec" (dict "root" . "account" "server" "settings" $s) | nindent 6 }}
      containers:
        - name: consul
          {{- include "consul.container" (dict "root" . "images" (list $s.image) "resources" $s.resources "securityContext" $s.containerSecurityContext.server) | nindent 10 }}
          command:
            - /bin/sh
            - -ec
            - |
              {{- include "consul.agentScript" $agent | nindent 14 }}
              # `praetor k8s recover` has left this server out, and lets it join again without its data.
              if [ -e /consul/data/raft/rejoin ] && ls /consul/data/raft/raft/left-out-* >/dev/null 2>&1; then
                mv /consul/data/raft "/consul/data/raft.left-out-$(date +%s)"
              fi
              # A server that could join itself would stop looking for the others.
              for peer in{{ range until (int $s.replicas) }} {{ $d.full }}-server-{{ . }}{{ end }}; do
                [ "$peer" = "$POD_NAME" ] || set -- "$@" "-retry-join=$peer.{{ $d.full }}-server.$POD_NAMESPACE.svc:{{ $serf }}"
              done
              exec praetor agent -node="$POD_NAME" -advertise="${{ ternary "HOST_IP" "POD_IP" $s.exposeGossipAndRPCPorts }}" "$@"
          ports:
            {{- if $http }}
            - {name: http, containerPort: 8500}
            {{- end }}
            {{- if $tls.enabled }}
            - {name: https, containerPort: 8501}
            {{- end }}
            {{- range list (list "grpc" 8502 "TCP") (list "server" 8300 "TCP") (list "serflan-tcp" $serf "TCP") (list "serflan-udp" $serf "UDP")
                  (list "serfwan-tcp" 8302 "TCP") (list "serfwan-udp" 8302 "UDP") }}
            - {name: {{ index . 0 }}, containerPort: {{ index . 1 }}, protocol: {{ index . 2 }}{{ if $s.exposeGossipAndRPCPorts }}, hostPort: {{ index . 1 }}{{ end }}}
            {{- end }}
            - {name: dns-tcp, containerPort: 8600}
            - {name: dns-udp, containerPort: 8600, protocol: UDP}
          {{- include "consul.agentContainer" $agent | nindent 10 }}
          {{- /* New connections arrive until every node has removed the pod from its Services. */}}
          {{- $preStop := ternary (list "sleep 5") list (gt (int $s.replicas) 1) }}
          {{- if $s.snapshotAgent.enabled }}
            {{- $preStop = append $preStop (include "consul.snapshotPreStop" .) }}
          {{- end }}
          {{- $leave := printf `if [ "$(praetor-k8s server-stop "$POD_NAME")" = leave ]; then kill -INT 1; while kill -0 1; do sleep 1; done; fi` }}
          lifecycle: {preStop: {exec: {command: [/bin/sh, -c, {{ append $preStop $leave | join "; " | quote }}]}}}
        {{- if $s.snapshotAgent.enabled }}
        {{- include "consul.snapshotContainer" $agent | nindent 8 }}
        {{- end }}
        {{- range $s.extraContainers }}
        - {{ toJson . }}
        {{- end }}
      volumes:
        {{- include "consul.agentVolumes" $agent | nindent 8 }}
        {{- if $tls.enabled }}
        - {name: certificate, secret: {secretName: {{ quote $d.serverCert }}}}
        {{- end }}
        {{- if $s.snapshotAgent.enabled }}
        {{- include "consul.snapshotVolumes" . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: {{ $data }}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: {{ quote $s.storage }}}
        {{- with $s.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
{{- end }}
