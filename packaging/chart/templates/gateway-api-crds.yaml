{{- /* The CRDs that configure API gateways. The Gateway API's own CRDs belong to the cluster, not to this chart. */ -}}
{{- define "consul.gatewayApi.jwt" -}}
type: object
description: The JWTProviders whose tokens are accepted.
properties:
  providers:
    type: array
    items:
      type: object
      required: [name]
      properties:
        name: {type: string}
        verifyClaims:
          type: array
          items:
            type: object
            properties:
              path: {type: array, items: {type: string}}
              value: {type: string}
              contains: {type: string}
{{- end }}

{{- define "consul.gatewayApi.specs" -}}
GatewayClassConfig:
  plural: gatewayclassconfigs
  scope: Cluster
  spec:
    description: The pods and Services of the Gateways of a class.
    properties:
      serviceType: {type: string, enum: [ClusterIP, NodePort, LoadBalancer]}
      nodeSelector: {type: object, additionalProperties: {type: string}}
      tolerations:
        type: array
        items:
          type: object
          properties:
            key: {type: string}
            operator: {type: string}
            value: {type: string}
            effect: {type: string}
            tolerationSeconds: {type: integer, format: int64}
      copyAnnotations:
        type: object
        properties:
          service:
            type: array
            description: The annotations that are copied from a Gateway to its Service.
            items: {type: string}
      mapPrivilegedContainerPorts:
        type: integer
        description: Added to listener ports below 1024 to get the port in the pod.
        minimum: 0
        maximum: 64512
      metrics:
        type: object
        properties:
          enabled: {type: boolean}
          port: {type: integer, minimum: 1024, maximum: 65535}
          path: {type: string, pattern: ^/}
      deployment:
        type: object
        properties:
          defaultInstances: {type: integer, minimum: 0, default: 1}
          minInstances: {type: integer, minimum: 0, default: 1}
          maxInstances: {type: integer, minimum: 0, default: 8}
          resources:
            type: object
            properties:
              {{- range list "requests" "limits" }}
              {{ . }}:
                type: object
                additionalProperties: {x-kubernetes-int-or-string: true}
              {{- end }}
GatewayPolicy:
  plural: gatewaypolicies
  status: true
  spec:
    description: Requirements for the requests to a Gateway or to one of its listeners.
    required: [targetRef]
    properties:
      targetRef:
        type: object
        required: [kind, name]
        properties:
          group: {type: string}
          kind: {type: string, enum: [Gateway]}
          name: {type: string, minLength: 1}
          namespace: {type: string}
          sectionName: {type: string}
      access:
        type: array
        description: Permissions as in a ServiceIntentions. The first that matches decides, and all other clients are denied.
        minItems: 1
        items:
          type: object
          required: [action]
          properties:
            action: {type: string, enum: [allow, deny]}
          # The controller checks the conditions. The API server would drop a misspelt one, which would widen the rule.
          x-kubernetes-preserve-unknown-fields: true
      trustedHops:
        type: integer
        description: The trusted proxies in front of the gateway that append to X-Forwarded-For.
        minimum: 0
      {{- range list "default" "override" }}
      {{ . }}:
        type: object
        properties:
          jwt: {{- include "consul.gatewayApi.jwt" . | nindent 12 }}
      {{- end }}
MeshService:
  plural: meshservices
  spec:
    description: A backend that is a mesh service without a Kubernetes Service.
    properties:
      name: {type: string, minLength: 1, description: The name of the mesh service.}
      peer: {type: string, description: Not supported. A route to a peer's service is not resolved.}
RouteAuthFilter:
  plural: routeauthfilters
  status: true
  spec:
    description: Requirements for the requests that match an HTTPRoute rule.
    properties:
      jwt: {{- include "consul.gatewayApi.jwt" . | nindent 8 }}
RouteRetryFilter:
  plural: routeretryfilters
  spec:
    description: Retries for an HTTPRoute rule.
    properties:
      numRetries: {type: integer, format: int32, minimum: 0}
      retryOn: {type: array, items: {type: string}}
      retryOnConnectFailure: {type: boolean}
      retryOnStatusCodes: {type: array, items: {type: integer, minimum: 100, maximum: 599}}
RouteTimeoutFilter:
  plural: routetimeoutfilters
  spec:
    description: Timeouts for an HTTPRoute rule, such as 1.5s or 2m.
    properties:
      requestTimeout: {type: string, format: duration}
      idleTimeout: {type: string, format: duration}
{{- end }}

{{- if include "consul.meshCrds" . }}
{{- range $kind, $crd := include "consul.gatewayApi.specs" . | fromYaml }}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
{{ include "consul.crdMetadata" (dict "root" $ "plural" $crd.plural) }}
spec:
  group: consul.hashicorp.com
  scope: {{ $crd.scope | default "Namespaced" }}
  names:
    kind: {{ $kind }}
    listKind: {{ $kind }}List
    plural: {{ $crd.plural }}
    singular: {{ lower $kind }}
  versions:
    - name: v1alpha1
      served: true
      storage: true
      {{- if $crd.status }}
      subresources:
        status: {}
      additionalPrinterColumns:
        - {name: Accepted, type: string, jsonPath: '.status.conditions[?(@.type=="Accepted")].status'}
        - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
      {{- end }}
      schema:
        openAPIV3Schema:
          type: object
          properties:
            spec:
              type: object
              {{- toYaml $crd.spec | nindent 14 }}
            {{- if $crd.status }}
            status:
              type: object
              x-kubernetes-preserve-unknown-fields: true
            {{- end }}
{{- end }}
{{- end }}
