{{/* (dict root component settings labels? annotations?): a pod template's metadata. */}}
{{- define "consul.podMetadata" -}}
{{- $labels := include "consul.merged" (dict "root" .root "values" (list .settings.extraLabels .labels)) | fromJson -}}
{{- $annotations := list .annotations .settings.annotations (dict "consul.hashicorp.com/connect-inject" "false") -}}
metadata:
  labels: {{- include "consul.labels" (dict "root" .root "component" .component "extra" $labels) | nindent 4 }}
  annotations: {{- include "consul.merged" (dict "root" .root "values" $annotations) | fromJson | toYaml | nindent 4 }}
{{- end -}}

{{/* (dict root account settings): the scheduling and identity fields of a pod's spec. */}}
{{- define "consul.podSpec" -}}
{{- $global := .root.Values.global -}}
serviceAccountName: {{ include "consul.fullname" .root }}-{{ .account }}
{{- /* Variables such as CONSUL_DNS_PORT would be mistaken for settings. */}}
enableServiceLinks: false
{{- with $global.imagePullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
{{- if not $global.openshift.enabled }}
securityContext: {{ .settings.securityContext | default (dict "runAsNonRoot" true "runAsUser" 100 "runAsGroup" 1000 "fsGroup" 1000) | toJson }}
{{- end }}
{{- range $field := list "affinity" "tolerations" "topologySpreadConstraints" "nodeSelector" }}
{{- with include "consul.block" (dict "root" $.root "value" (get $.settings $field)) }}
{{ $field }}: {{- nindent 2 . }}
{{- end }}
{{- end }}
{{- with .settings.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- if .settings.hostNetwork }}
hostNetwork: true
{{- end }}
{{- with .settings.dnsPolicy | default (and .settings.hostNetwork "ClusterFirstWithHostNet") }}
dnsPolicy: {{ . }}
{{- end }}
{{- end -}}

{{/* (dict root images resources securityContext?): the fields that all containers share. */}}
{{- define "consul.container" -}}
{{- $restricted := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "runAsNonRoot" true
      "capabilities" (dict "drop" (list "ALL")) "seccompProfile" (dict "type" "RuntimeDefault") -}}
image: {{ include "consul.imageOf" (prepend .images .root) | quote }}
imagePullPolicy: {{ include "consul.pullPolicy" .root }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext: {{ .securityContext | default $restricted | toJson }}
{{- with include "consul.map" (dict "root" .root "value" .resources) | fromJson }}
{{- $resources := dict }}
{{- range $kind, $amounts := . }}
  {{- $set := dict }}
  {{- range $name, $amount := $amounts }}{{ if $amount }}{{ $_ := set $set $name $amount }}{{ end }}{{ end }}
  {{- $_ := set $resources $kind $set }}
{{- end }}
resources: {{ toJson $resources }}
{{- end }}
{{- end -}}

{{/* The entries of `env` that describe the pod. */}}
{{- define "consul.podEnv" -}}
- {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
- {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
- {name: POD_UID, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}
- {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
- {name: HOST_IP, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
- {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
{{- end -}}

{{/* (secretName, secretKey): the entry of `env` with a token that replaces the login. */}}
{{- define "consul.tokenEnv" -}}
{{- if .secretName -}}
- {name: CONSUL_HTTP_TOKEN, valueFrom: {secretKeyRef: {{ dict "name" .secretName "key" .secretKey | toJson }}}}
{{- end -}}
{{- end -}}

{{/* (derived): the volume with the CA certificate, and its mount. */}}
{{- define "consul.caVolume" -}}
{{- with .caCert -}}
- name: ca
  secret: {secretName: {{ quote .name }}, items: [{key: {{ quote .key }}, path: tls.crt}], optional: {{ not (not $.optional) }}}
{{- end -}}
{{- end -}}

{{- define "consul.caMount" -}}
{{- if .caCert -}}
- {name: ca, mountPath: /consul/tls/ca, readOnly: true}
{{- end -}}
{{- end -}}

{{/* (extraVolumes): the user's volumes, and their mounts. */}}
{{- define "consul.extraVolumes" -}}
{{- range . }}
- name: userconfig-{{ .name | replace "." "-" }}
  {{ .type }}:
    {{ ternary "secretName" "name" (eq .type "secret") }}: {{ quote .name }}
    {{- with .items }}
    items: {{ toJson . }}
    {{- end }}
{{- end }}
{{- end -}}

{{- define "consul.extraMounts" -}}
{{- range . }}
- {name: userconfig-{{ .name | replace "." "-" }}, mountPath: /consul/userconfig/{{ .name }}, readOnly: true}
{{- end }}
{{- end -}}

{{/* (dict root settings): the fields of a Service's spec that the user chooses. */}}
{{- define "consul.serviceSpec" -}}
{{- $spec := pick .settings "type" "clusterIP" -}}
{{- range $field, $value := $spec }}{{ if not $value }}{{ $_ := unset $spec $field }}{{ end }}{{ end -}}
{{- with mergeOverwrite $spec (include "consul.map" (dict "root" .root "value" .settings.additionalSpec) | fromJson) -}}
{{- toYaml . -}}
{{- end -}}
{{- end -}}

{{/* (list NAME PORT TARGET NODEPORT TYPE): a Service's TCP port. Only some types may have a node port. */}}
{{- define "consul.servicePort" -}}
{{- $port := dict "name" (index . 0) "port" (index . 1) "targetPort" (index . 2) -}}
{{- if and (index . 3) (has (index . 4) (list "NodePort" "LoadBalancer")) }}{{ $_ := set $port "nodePort" (index . 3) }}{{ end -}}
- {{ toJson $port }}
{{- end -}}

{{/*
(dict root component job plan hook? annotations? securityContext? logLevel?): a Job that runs `praetor-k8s setup JOB`.
Helm recreates hook Jobs. They fail without retrying, so that Helm reports the failure. The pod stays for `kubectl logs`.
Any other Job is applied over its predecessor and is immutable, so its name changes with its contents and with each revision.
*/}}
{{- define "consul.job" -}}
{{- if and .hook (include "consul.live" .root) -}}
  {{- include "consul.jobObject" (merge (dict "retries" (ternary 1 0 (eq .job "uninstall"))) .) -}}
{{- else -}}
  {{- $job := merge (dict "retries" 6) . -}}
  {{- $hash := printf "%d%s" .root.Release.Revision (include "consul.jobObject" $job) | sha256sum | trunc 6 -}}
  {{- include "consul.jobObject" (set $job "name" (printf "%s-%s" .component $hash)) -}}
{{- end -}}
{{- end -}}

{{/* Where the jobs and the ACL repair run, as JSON. They tolerate what the agents do, since a job that stays pending blocks every upgrade. */}}
{{- define "consul.jobPlacement" -}}
{{- $v := include "consul.values" . | fromJson -}}
{{- $agent := ternary $v.server $v.client $v.server.enabled -}}
{{- dict "tolerations" ($v.global.acls.tolerations | default $agent.tolerations) "nodeSelector" $v.global.acls.nodeSelector | toJson -}}
{{- end -}}

{{- define "consul.jobObject" -}}
{{- $ := .root -}}
{{- $d := include "consul.derived" $ | fromJson -}}
{{- $settings := merge (include "consul.jobPlacement" $ | fromJson) (dict "annotations" .annotations) -}}
{{- /* An uninstall cannot be repeated, so its pod is replaced as soon as Kubernetes notices a lost node, instead of after five minutes. */}}
{{- if eq .job "uninstall" -}}
  {{- $given := include "consul.block" (dict "root" $ "value" $settings.tolerations) | default "[]" | fromYamlArray -}}
  {{- $lost := dict "key" "node.kubernetes.io/unreachable" "operator" "Exists" "effect" "NoExecute" "tolerationSeconds" 0 -}}
  {{- $_ := set $settings "tolerations" (prepend $given $lost) -}}
{{- end -}}
{{- $labels := include "consul.labels" (dict "root" $ "component" "secret") | fromYaml -}}
{{- $job := dict "namespace" $.Release.Namespace "labels" $labels "log" (include "consul.log" . | fromJson) "plan" .plan -}}
{{- $hook := and .hook (dict "helm.sh/hook-weight" "1" "helm.sh/hook-output-log-policy" "hook-failed") -}}
apiVersion: batch/v1
kind: Job
{{ include "consul.metadata" (dict "root" $ "component" .component "name" .name "hook" .hook "job" true "annotations" $hook) }}
spec:
  backoffLimit: {{ .retries }}
  template:
    {{- include "consul.podMetadata" (dict "root" $ "component" .component "settings" $settings) | nindent 4 }}
    spec:
      restartPolicy: Never
      {{- if eq .job "uninstall" }}
      {{- /* A Job is not complete while it has a terminating pod, and a lost node never reports the exit. */}}
      terminationGracePeriodSeconds: 0
      {{- end }}
      {{- include "consul.podSpec" (dict "root" $ "account" .component "settings" $settings) | nindent 6 }}
      containers:
        - name: {{ .job }}
          {{- include "consul.container" (dict "root" $ "images" (list $.Values.global.imageK8S) "resources" $.Values.global.acls.resources "securityContext" .securityContext) | nindent 10 }}
          command: [praetor-k8s, setup, {{ .job }}]
          env:
            - name: PRAETOR_SETUP
              value: {{ toJson $job | quote }}
      {{- if and $d.caCert (or .plan.servers .plan.external) }}
          volumeMounts: {{- include "consul.caMount" $d | nindent 12 }}
      {{- /* The first job reports a missing Secret. The others wait for the Secret, because rendered manifests start all jobs at once. */}}
      volumes: {{- include "consul.caVolume" (dict "caCert" $d.caCert "optional" (eq .job "prepare")) | nindent 8 }}
      {{- end }}
{{- end -}}

{{/* (dict read write): RBAC rules for lists of Secrets. Kubernetes cannot limit `create` to names. */}}
{{- define "consul.secretRules" -}}
{{- with concat (.read | default list) (.write | default list) }}
- {apiGroups: [""], resources: [secrets], verbs: [get], resourceNames: {{ uniq . | sortAlpha | toJson }}}
{{- end }}
{{- with .write }}
- {apiGroups: [""], resources: [secrets], verbs: [update], resourceNames: {{ uniq . | sortAlpha | toJson }}}
- {apiGroups: [""], resources: [secrets], verbs: [create]}
{{- end }}
{{- end -}}
