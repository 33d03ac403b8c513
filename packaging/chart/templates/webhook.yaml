{{- /*
The API server calls the webhook only for pods that are to be injected, so its outage blocks no other pod.
A match condition cannot see the namespace's labels, which is why there are two entries. The controller sets their caBundle.
*/}}
{{- $v := include "consul.values" . | fromJson }}
{{- if $v.connectInject.enabled }}
{{- $c := $v.connectInject }}
{{- $name := printf "%s-connect-injector" (include "consul.fullname" .) }}
{{- $selector := include "consul.map" (dict "root" . "value" $c.namespaceSelector) | fromJson }}

{{- $denied := concat (list "kube-system" "kube-public") ($c.k8sDenyNamespaces | default list) | uniq }}
{{- $scope := append ($selector.matchExpressions | default list) (dict "key" "kubernetes.io/metadata.name" "operator" "NotIn" "values" $denied) }}
{{- if not $c.k8sAllowNamespaces }}
  {{- $scope = append $scope (dict "key" "kubernetes.io/metadata.name" "operator" "DoesNotExist") }}
{{- else if not (has "*" $c.k8sAllowNamespaces) }}
  {{- $scope = append $scope (dict "key" "kubernetes.io/metadata.name" "operator" "In" "values" $c.k8sAllowNamespaces) }}
{{- end }}

{{- $annotated := "has(object.metadata.annotations) && 'consul.hashicorp.com/connect-inject' in object.metadata.annotations" }}
{{- $optedOut := "object.metadata.annotations['consul.hashicorp.com/connect-inject'] in ['0', 'f', 'F', 'false', 'FALSE', 'False']" }}
{{- /* `kubectl debug --copy-to` copies a mesh pod's containers, but not its annotations. */}}
{{- $sidecar := "exists(c, c.name.startsWith('consul-dataplane'))" }}
{{- $copy := printf "object.spec.containers.%s || (has(object.spec.initContainers) && object.spec.initContainers.%s)" $sidecar $sidecar }}
{{- $label := ternary (dict "operator" "NotIn" "values" (list "disabled")) (dict "operator" "In" "values" (list "enabled")) $c.default }}
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
{{ include "consul.metadata" (dict "root" . "component" "connect-injector" "cluster" true) }}
webhooks:
  {{- range list
        (dict "name" $name "when" (printf "%s ? !(%s) : (%s)" $annotated $optedOut $copy) "scope" $scope)
        (dict "name" (printf "namespaces.%s" $name) "when" (printf "!(%s)" $annotated) "scope" (append $scope (set $label "key" "connect-inject"))) }}
  - name: {{ .name }}.consul.hashicorp.com
    clientConfig:
      service: {name: {{ $name }}, namespace: {{ quote $.Release.Namespace }}, path: /mutate}
    rules:
      - {operations: [CREATE], apiGroups: [""], apiVersions: [v1], resources: [pods], scope: Namespaced}
    matchConditions:
      - name: connect-inject
        expression: {{ quote .when }}
    namespaceSelector: {{- set (deepCopy $selector) "matchExpressions" .scope | toYaml | nindent 6 }}
    objectSelector:
      matchExpressions:
        - {key: app, operator: NotIn, values: [consul]}
    failurePolicy: {{ $c.failurePolicy }}
    # Containers that later webhooks add need their probes rewritten too.
    reinvocationPolicy: IfNeeded
    sideEffects: None
    admissionReviewVersions: [v1]
  {{- end }}
{{- end }}
