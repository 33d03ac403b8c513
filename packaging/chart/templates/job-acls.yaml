{{- define "consul.reviewerRules" }}
- apiGroups: [authentication.k8s.io]
  resources: [tokenreviews]
  verbs: [create]
- apiGroups: [""]
  resources: [serviceaccounts]
  verbs: [get]
{{- end }}

{{- $v := include "consul.values" . | fromJson }}
{{- $d := include "consul.derived" . | fromJson }}
{{- $g := $v.global }}
{{- if $d.acls }}
{{- $components := list }}
{{- with $d.serverToken }}{{ $components = append $components (dict "name" "server" "duty" "server" "token" .) }}{{ end }}
{{- with $d.clientToken }}{{ $components = append $components (dict "name" "client" "duty" "client" "token" .) }}{{ end }}
{{- with $d.snapshotToken }}{{ $components = append $components (dict "name" "snapshot-agent" "duty" "snapshotAgent" "token" .) }}{{ end }}
{{- if $g.acls.createReplicationToken }}
  {{- $components = append $components (dict "name" "acl-replication" "duty" "replication" "token" $d.replicationToken) }}
{{- end }}
{{- if $v.connectInject.enabled }}{{ $components = append $components (dict "name" "connect-injector" "duty" "controller") }}{{ end }}
{{- if $v.syncCatalog.enabled }}
  {{- $duty := dict "syncCatalog" (dict "node" ($v.syncCatalog.consulNodeName | default "k8s-sync") "toConsul" $v.syncCatalog.toConsul) }}
  {{- $components = append $components (dict "name" "sync-catalog" "duty" $duty) }}
{{- end }}
{{- range $d.gateways }}
  {{- $details := ternary (dict "service" .consulServiceName) (dict "namespace" .consulNamespace) (eq .kind "mesh-gateway") }}
  {{- $components = append $components (dict "name" .name "duty" (dict (replace "-gateway" "Gateway" .kind) $details)) }}
{{- end }}

{{- $reviewer := printf "%s-auth-method" $d.full }}
{{- $plan := dict "servers" $d.servers "token" $d.aclToken "fullName" $d.full "datacenter" $g.datacenter "components" $components
      "namespacesEnabled" $g.enableConsulNamespaces "namespaces" $d.namespaces "reviewerSecret" $reviewer
      "peering" $g.peering.enabled "anonymousRead" (and $g.federation.enabled (not $d.secondary))
      "kubernetesHost" (ternary $v.externalServers.k8sAuthMethodHost "https://kubernetes.default.svc" $v.externalServers.enabled) }}
{{- if $g.adminPartitions.enabled }}{{ $_ := set $plan "partition" $d.partition }}{{ end }}
{{- if $v.connectInject.enabled }}{{ $_ := set $plan "podSelector" ($v.connectInject.aclBindingRuleSelector | default "") }}{{ end }}
{{- if $d.secondary }}
  {{- $_ := set $plan "primary" (dict "datacenter" $g.federation.primaryDatacenter "kubernetesHost" ($g.federation.k8sAuthMethodHost | default "")) }}
{{- end }}
{{- $read := list $reviewer ($d.aclToken).name }}
{{- range $components }}{{ with .token }}{{ $read = append $read .name }}{{ end }}{{ end }}
# The servers verify logins with this account.
{{ include "consul.serviceAccount" (dict "root" . "component" "auth-method") }}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/service-account-token
{{ include "consul.metadata" (dict "root" . "component" "auth-method" "annotations" (dict "kubernetes.io/service-account.name" $reviewer)) }}
---
{{ include "consul.role" (dict "root" . "component" "auth-method" "cluster" true "rules" (include "consul.reviewerRules" .)) }}
---
{{ include "consul.serviceAccount" (dict "root" . "component" "server-acl-init") }}
---
{{ include "consul.role" (dict "root" . "component" "server-acl-init" "rules" (include "consul.secretRules" (dict "read" (compact $read)))) }}
---
{{- /* Not a hook: with --wait, hooks run after the components are ready, and those need this job first. It stays until the next one replaces it. */}}
{{ include "consul.job" (dict "root" . "component" "server-acl-init" "job" "acls" "plan" $plan "logLevel" $g.acls.logLevel
      "annotations" $g.acls.annotations "securityContext" $v.server.containerSecurityContext.aclInit) }}
{{- /* With external servers, no lasting pod has the management token unless the user asks for it. */}}
{{- include "consul.inherit" (list $g.acls "repair" $v.server.enabled) }}
{{- if $g.acls.repair }}
{{- $this := dict "root" . "component" "server-acl-repair" }}
{{- $settings := merge (include "consul.jobPlacement" . | fromJson) (pick $g.acls "annotations") }}
{{- $log := include "consul.log" (dict "root" . "logLevel" $g.acls.logLevel) | fromJson }}
---
# Repeats the job after a restore or a loss of data, with the job's account.
apiVersion: apps/v1
kind: Deployment
{{ include "consul.metadata" $this }}
spec:
  replicas: 1
  {{- /* The old pod goes first, or it would undo the new revision's job. Recreate would wait for a pod on a lost node. */}}
  strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}
  selector:
    matchLabels: {{- include "consul.selector" $this | nindent 6 }}
  template:
    {{- include "consul.podMetadata" (merge (dict "settings" $settings) $this) | nindent 4 }}
    spec:
      {{- include "consul.podSpec" (dict "root" . "account" "server-acl-init" "settings" $settings) | nindent 6 }}
      containers:
        - name: repair-acls
          {{- include "consul.container" (dict "root" . "images" (list $g.imageK8S) "resources" $g.acls.resources "securityContext" $v.server.containerSecurityContext.aclInit) | nindent 10 }}
          command: [praetor-k8s, setup, repair-acls]
          env:
            - name: PRAETOR_SETUP
              value: {{ dict "namespace" .Release.Namespace "labels" dict "log" $log "plan" $plan | toJson | quote }}
      {{- if $d.caCert }}
          volumeMounts: {{- include "consul.caMount" $d | nindent 12 }}
      volumes: {{- include "consul.caVolume" $d | nindent 8 }}
      {{- end }}
{{- end }}
{{- end }}
