{{- $v := include "consul.values" . | fromJson }}
{{- if $v.client.enabled }}
{{- $d := include "consul.derived" . | fromJson }}
{{- $c := $v.client }}
{{- $g := $v.global }}
{{- $sign := and $g.tls.enabled (not $g.tls.enableAutoEncrypt) }}
{{- $this := dict "root" . "component" "client" }}
{{- $agent := dict "root" . "agent" "client" "data" "data" "certificate" $sign }}
{{ include "consul.serviceAccount" (dict "root" . "component" "client" "settings" $c) }}
{{- if regexMatch `provider="?k8s` (join " " $c.join) }}
---
{{ include "consul.role" (dict "root" . "component" "client" "rules" `- {apiGroups: [""], resources: [pods], verbs: [list]}`) }}
{{- end }}
---
apiVersion: v1
kind: ConfigMap
{{ include "consul.metadata" (dict "root" . "component" "client" "name" "client-config") }}
data: {{- include "consul.agentConfig" $agent | nindent 2 }}
---
apiVersion: apps/v1
kind: DaemonSet
{{ include "consul.metadata" $this }}
spec:
  {{- with include "consul.block" (dict "root" . "value" $c.updateStrategy) }}
  updateStrategy: {{- nindent 4 . }}
  {{- end }}
  selector:
    matchLabels: {{- include "consul.selector" $this | nindent 6 }}
  template:
    {{- include "consul.podMetadata" (dict "root" . "component" "client" "settings" $c "labels" (dict "hasDNS" "true")
          "annotations" (include "consul.agentAnnotations" $agent | fromJson)) | nindent 4 }}
    spec:
      {{- include "consul.podSpec" (dict "root" . "account" "client" "settings" $c) | nindent 6 }}
      terminationGracePeriodSeconds: 10
      {{- if $sign }}
      initContainers:
        - name: client-tls-init
          {{- include "consul.container" (dict "root" . "images" (list $c.image) "resources" $c.resources "securityContext" $c.containerSecurityContext.tlsInit) | nindent 10 }}
          workingDir: /consul/tls/agent
          command:
            - /bin/sh
            - -ec
            - |
              praetor tls cert create -client -days=1825 -dc={{ $g.datacenter }} -domain={{ $g.domain }} \
                -additional-ipaddress="$HOST_IP" -additional-ipaddress="$POD_IP" -ca=/consul/tls/ca/tls.crt -key=/consul/tls/ca-key/tls.key
              mv ./*-key.pem tls.key
              mv ./*.pem tls.crt
          env: {{- include "consul.podEnv" . | nindent 12 }}
          volumeMounts:
            {{- include "consul.caMount" $d | nindent 12 }}
            - {name: ca-key, mountPath: /consul/tls/ca-key, readOnly: true}
            - {name: certificate, mountPath: /consul/tls/agent}
      {{- end }}
      containers:
        - name: consul
          {{- include "consul.container" (dict "root" . "images" (list $c.image) "resources" $c.resources "securityContext" $c.containerSecurityContext.client) | nindent 10 }}
          command:
            - /bin/sh
            - -ec
            - |
              {{- include "consul.agentScript" $agent | nindent 14 }}
              {{- range $key, $value := $c.nodeMeta }}
              set -- "$@" {{ printf "-node-meta=%s:%v" $key $value | quote }}
              {{- end }}
              exec praetor agent -node="$NODE_NAME" -advertise="${{ ternary "HOST_IP" "POD_IP" $c.exposeGossipPorts }}" "$@"
          ports:
            {{- if not (and $g.tls.enabled $g.tls.httpsOnly) }}
            - {name: http, containerPort: 8500, hostPort: 8500}
            {{- end }}
            {{- if $g.tls.enabled }}
            - {name: https, containerPort: 8501, hostPort: 8501}
            {{- end }}
            {{- if $c.grpc }}
            - {name: grpc, containerPort: 8502, hostPort: 8502}
            {{- end }}
            {{- range list "TCP" "UDP" }}
            - {name: serflan-{{ lower . }}, containerPort: 8301, protocol: {{ . }}{{ if $c.exposeGossipPorts }}, hostPort: 8301{{ end }}}
            - {name: dns-{{ lower . }}, containerPort: 8600, protocol: {{ . }}}
            {{- end }}
          {{- include "consul.agentContainer" $agent | nindent 10 }}
        {{- range $c.extraContainers }}
        - {{ toJson . }}
        {{- end }}
      volumes:
        {{- if $c.dataDirectoryHostPath }}
        - {name: data, hostPath: {path: {{ quote $c.dataDirectoryHostPath }}, type: DirectoryOrCreate}}
        {{- else }}
        - {name: data, emptyDir: {}}
        {{- end }}
        {{- include "consul.agentVolumes" $agent | nindent 8 }}
        {{- if $sign }}
        - {name: certificate, emptyDir: {medium: Memory}}
        - name: ca-key
          secret: {secretName: {{ quote ($d.caKey).name }}, items: [{key: {{ quote ($d.caKey).key }}, path: tls.key}]}
        {{- end }}
{{- end }}
