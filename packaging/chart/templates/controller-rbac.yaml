{{- define "consul.controllerClusterRules" }}
- apiGroups: [""]
  resources: [services, namespaces]
  verbs: [get, list, watch]
- apiGroups: [""]
  resources: [pods, nodes]
  verbs: [list, watch]
{{- if .Values.global.acls.manageSystemACLs }}
# A login token is deleted once its pod is known to have ended.
- apiGroups: [""]
  resources: [pods]
  verbs: [get]
{{- end }}
{{- $inject := .Values.connectInject }}
{{- if and .Values.global.acls.manageSystemACLs (ne (toString $inject.checkServiceAccount) "false") (not $inject.overrideAuthMethodName) }}
# A pod is admitted and registered only under a name that its ServiceAccount logs in as.
- apiGroups: [""]
  resources: [serviceaccounts]
  verbs: [get, list, watch]
{{- end }}
# Injected containers get the requests and limits that quotas and LimitRanges demand.
- apiGroups: [""]
  resources: [resourcequotas, limitranges]
  verbs: [list]
- apiGroups: ["", events.k8s.io]
  resources: [events]
  verbs: [create]
{{- if .Values.global.tls.enabled }}
# Sidecars read the servers' current CA bundle from their namespace.
- apiGroups: [""]
  resources: [configmaps]
  resourceNames: [{{ include "consul.fullname" . }}-ca-bundle]
  verbs: [list, create, patch]
{{- end }}
- apiGroups: [admissionregistration.k8s.io]
  resources: [mutatingwebhookconfigurations]
  resourceNames: [{{ include "consul.fullname" . }}-connect-injector]
  verbs: [get, list, watch, patch]
{{- $entries := list "servicedefaults" "proxydefaults" "meshes" "serviceresolvers" "servicerouters" "servicesplitters" "serviceintentions"
      "ingressgateways" "terminatinggateways" "exportedservices" "samenessgroups" "jwtproviders" "controlplanerequestlimits" "registrations" }}
- apiGroups: [consul.hashicorp.com]
  resources: {{ toJson $entries }}
  verbs: [list, watch, patch]
- apiGroups: [consul.hashicorp.com]
  resources: [registrations]
  verbs: [get]
- apiGroups: [consul.hashicorp.com]
  resources: [{{ join "/status, " $entries }}/status]
  verbs: [patch]
# A resource that is deleted with its CRD leaves its config entry.
- apiGroups: [apiextensions.k8s.io]
  resources: [customresourcedefinitions]
  verbs: [get]
  resourceNames:
    {{- range $entries }}
    - {{ . }}.consul.hashicorp.com
    {{- end }}
    {{- if .Values.global.peering.enabled }}
    - peeringacceptors.consul.hashicorp.com
    - peeringdialers.consul.hashicorp.com
    {{- end }}
    {{- if .Values.connectInject.apiGateway.enabled }}
    - gatewayclassconfigs.consul.hashicorp.com
    - gatewaypolicies.consul.hashicorp.com
    {{- range list "gatewayclasses" "gateways" "listenersets" "httproutes" "grpcroutes" "tcproutes" "tlsroutes" "backendtlspolicies" }}
    - {{ . }}.gateway.networking.k8s.io
    {{- end }}
    {{- end }}
{{- if .Values.global.peering.enabled }}
- apiGroups: [consul.hashicorp.com]
  resources: [peeringacceptors, peeringdialers]
  verbs: [list, watch, patch]
- apiGroups: [consul.hashicorp.com]
  resources: [peeringacceptors/status, peeringdialers/status]
  verbs: [patch]
# A peering's token is in the namespace of its resource.
- apiGroups: [""]
  resources: [secrets]
  verbs: [get, create, update, delete]
{{- end }}
{{- if .Values.connectInject.apiGateway.enabled }}
- apiGroups: [consul.hashicorp.com]
  resources: [gatewaypolicies, meshservices, routeauthfilters, routepolicyfilters, routeretryfilters, routetimeoutfilters]
  verbs: [list, watch]
- apiGroups: [consul.hashicorp.com]
  resources: [gatewaypolicies/status, routeauthfilters/status]
  verbs: [patch]
- apiGroups: [consul.hashicorp.com]
  resources: [gatewayclassconfigs]
  verbs: [list, watch]
- apiGroups: [consul.hashicorp.com]
  resources: [gatewayclassconfigs]
  resourceNames: [consul-api-gateway]
  verbs: [get, create, patch]
- apiGroups: [gateway.networking.k8s.io]
  resources: [gatewayclasses]
  resourceNames: [consul]
  verbs: [get, create, patch]
- apiGroups: [gateway.networking.k8s.io]
  resources: [gatewayclasses, gateways, listenersets, httproutes, grpcroutes, tcproutes, tlsroutes, backendtlspolicies, referencegrants]
  verbs: [list, watch]
- apiGroups: [gateway.networking.k8s.io]
  resources: [gatewayclasses/status, gateways/status, listenersets/status, httproutes/status, grpcroutes/status, tcproutes/status, tlsroutes/status, backendtlspolicies/status]
  verbs: [patch]
# The addresses of backends outside the mesh.
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [list, watch]
# The CAs of client and backend certificates.
- apiGroups: [""]
  resources: [configmaps]
  verbs: [list, watch]
# Each Gateway gets these objects in its own namespace.
- apiGroups: [""]
  resources: [services, serviceaccounts, secrets]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [apps]
  resources: [deployments]
  verbs: [get, list, watch, create, patch, delete]
{{- end }}
{{- end }}

{{- define "consul.controllerRules" }}
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [create]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  resourceNames: [{{ include "consul.fullname" . }}-connect-injector]
  verbs: [get, update]
- apiGroups: [""]
  resources: [secrets]
  verbs: [create]
- apiGroups: [""]
  resources: [secrets]
  resourceNames: [{{ include "consul.fullname" . }}-connect-inject-webhook-cert]
  verbs: [get, list, watch, update]
{{- end }}

{{- $v := include "consul.values" . | fromJson }}
{{- if $v.connectInject.enabled }}
{{ include "consul.serviceAccount" (dict "root" . "component" "connect-injector" "settings" $v.connectInject) }}
---
{{ include "consul.role" (dict "root" . "component" "connect-injector" "cluster" true "rules" (include "consul.controllerClusterRules" .)) }}
---
{{ include "consul.role" (dict "root" . "component" "connect-injector" "rules" (include "consul.controllerRules" .)) }}
{{- end }}
