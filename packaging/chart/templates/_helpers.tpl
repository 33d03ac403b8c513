{{/* Text blocks in values files call these two templates. */}}
{{- define "consul.name" -}}consul{{- end -}}
{{- define "consul.chart" -}}consul-helm{{- end -}}

{{- define "consul.fullname" -}}
{{- .Values.fullnameOverride | default .Values.global.name | default (printf "%s-consul" .Release.Name) -}}
{{- end -}}

{{/*
Not empty if Helm itself installs or upgrades, and so runs the hooks. `helm template` cannot look anything up; its output goes to Argo CD,
or to a tool that applies hooks like any other object. A list is never an empty map, even if the namespace does not exist yet.
*/}}
{{- define "consul.live" -}}
{{- if lookup "v1" "ServiceAccount" .Release.Namespace "" }}yes{{ end -}}
{{- end -}}

{{/* (dict root component): the labels that select a component's pods. */}}
{{- define "consul.selector" -}}
app: consul
release: {{ .root.Release.Name | quote }}
component: {{ .component }}
{{- end -}}

{{/* (dict root component extra?): all labels of an object. */}}
{{- define "consul.labels" -}}
{{- $own := merge (include "consul.selector" . | fromYaml) (dict "chart" "consul-helm" "heritage" .root.Release.Service) -}}
{{- include "consul.merged" (dict "root" .root "values" (list .root.Values.global.extraLabels .extra $own)) | fromJson | toYaml -}}
{{- end -}}

{{/* (dict root component name? annotations? hook? job? cluster?): an object's metadata. The name defaults to the component. */}}
{{- define "consul.metadata" -}}
metadata:
  name: {{ include "consul.fullname" .root }}-{{ .name | default .component }}
  {{- if not .cluster }}
  namespace: {{ .root.Release.Namespace | quote }}
  {{- end }}
  labels: {{- include "consul.labels" . | nindent 4 }}
  {{- $hook := dict }}
  {{- with .hook }}
    {{- /* Only Helm promises to wait for the Job before it deletes the Job's account and role. */}}
    {{- $temporary := or $.job (include "consul.live" $.root) }}
    {{- $hook = dict "helm.sh/hook" . "helm.sh/hook-delete-policy" (ternary "before-hook-creation,hook-succeeded" "before-hook-creation" (not (not $temporary))) }}
  {{- end }}
  {{- with include "consul.merged" (dict "root" .root "values" (list .annotations $hook)) | fromJson }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end -}}

{{/* (dict root value): a text block, rendered as a template, or a map or list, as YAML. */}}
{{- define "consul.block" -}}
{{- if kindIs "string" .value }}{{ tpl .value .root | trimSuffix "\n" }}{{ else if .value }}{{ toYaml .value }}{{ end -}}
{{- end -}}

{{/* (dict root value): a block that must be a map, as JSON. */}}
{{- define "consul.map" -}}
{{- $map := include "consul.block" . | fromYaml -}}
{{- if and $map.Error (kindIs "string" .value) -}}
  {{- fail (printf "this text block is not a YAML map (%s):\n%s" $map.Error .value) -}}
{{- end -}}
{{- toJson $map -}}
{{- end -}}

{{/* (dict root values): blocks of labels or annotations merged into one JSON object of strings. Later ones win. */}}
{{- define "consul.merged" -}}
{{- $all := dict -}}
{{- range compact .values -}}
  {{- range $key, $value := include "consul.map" (dict "root" $.root "value" .) | fromJson -}}
    {{- $_ := set $all $key (ternary $value (toJson $value) (kindIs "string" $value)) -}}
  {{- end -}}
{{- end -}}
{{- toJson $all -}}
{{- end -}}

{{/* Not empty if the argument names one of HashiCorp's images. */}}
{{- define "consul.foreignImage" -}}
{{- if regexMatch "(^|/)hashicorp[a-z]*/consul[a-z0-9-]*([:@]|$)|^(docker\\.io/)?(library/)?consul([:@]|$)" (. | default "") }}yes{{ end -}}
{{- end -}}

{{/* (list ROOT IMAGE...): the first of the images, then global.image, that is set and is not HashiCorp's. */}}
{{- define "consul.imageOf" -}}
{{- $root := first . -}}
{{- $usable := list -}}
{{- range append (rest .) $root.Values.global.image | compact -}}
  {{- if not (include "consul.foreignImage" .) }}{{ $usable = append $usable . }}{{ end -}}
{{- end -}}
{{- first $usable | default (printf "praetor:%s" $root.Chart.AppVersion) -}}
{{- end -}}

{{- define "consul.pullPolicy" -}}
{{- .Values.global.imagePullPolicy | default "IfNotPresent" -}}
{{- end -}}

{{/* (dict root component name? settings? hook?): a ServiceAccount. */}}
{{- define "consul.serviceAccount" -}}
apiVersion: v1
kind: ServiceAccount
{{ include "consul.metadata" (dict "root" .root "component" .component "name" .name "hook" .hook "annotations" ((.settings).serviceAccount).annotations) }}
{{- end -}}

{{/* (dict root component rules cluster? hook?): a Role or ClusterRole, bound to the component's ServiceAccount. */}}
{{- define "consul.role" -}}
{{- $kind := ternary "ClusterRole" "Role" (not (not .cluster)) -}}
{{- $name := printf "%s-%s" (include "consul.fullname" .root) .component -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
{{ include "consul.metadata" . }}
rules: {{- .rules | trim | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
{{ include "consul.metadata" . }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .root.Release.Namespace | quote }}}
{{- end -}}
