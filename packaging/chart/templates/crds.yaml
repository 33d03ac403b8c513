{{- /* Generated from the config entries' fields: PRAETOR_UPDATE=1 cargo test -p k8s-core --lib crds */}}
{{- $values := include "consul.values" . | fromJson }}
{{- if include "consul.meshCrds" . }}
{{- $partition := ternary $values.global.adminPartitions.name "default" $values.global.adminPartitions.enabled }}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
{{ include "consul.crdMetadata" (dict "root" $ "plural" "proxydefaults") }}
spec:
  group: consul.hashicorp.com
  names:
    kind: ProxyDefaults
    plural: proxydefaults
    shortNames:
    - proxy-defaults
    singular: proxydefaults
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Synced")].status
      name: Synced
      type: string
    - jsonPath: .status.lastSyncedTime
      name: Last Synced
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.conditions[?(@.type=="Synced")].reason
      name: Reason
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        properties:
          spec:
            properties:
              accessLogs:
                properties:
                  disableListenerLogs:
                    type: boolean
                  enabled:
                    type: boolean
                  jsonFormat:
                    type: string
                  path:
                    type: string
                  textFormat:
                    type: string
                  type:
                    type: string
                type: object
                x-kubernetes-preserve-unknown-fields: true
              config:
                type: object
                x-kubernetes-preserve-unknown-fields: true
              destinationDefaults:
                properties:
                  connectTimeout:
                    type: string
                  limits:
                    properties:
                      idleTimeout:
                        type: string
                      maxConcurrentRequests:
                        type: integer
                      maxConcurrentStreams:
                        type: integer
                      maxConnectionDuration:
                        type: string
                      maxConnections:
                        type: integer
                      maxPendingRequests:
                        type: integer
                      maxRequestsPerConnection:
                        type: integer
                      maxRetries:
                        type: integer
                      unlimited:
                        type: boolean
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  loadBalancer:
                    properties:
                      hashPolicies:
                        items:
                          properties:
                            cookieConfig:
                              properties:
                                path:
                                  type: string
                                session:
                                  type: boolean
                                ttl:
                                  type: string
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                            field:
                              type: string
                            fieldValue:
                              type: string
                            sourceIP:
                              type: boolean
                            terminal:
                              type: boolean
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        type: array
                      leastRequestConfig:
                        properties:
                          choiceCount:
                            type: integer
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      policy:
                        type: string
                      ringHashConfig:
                        properties:
                          maximumRingSize:
                            type: integer
                          minimumRingSize:
                            type: integer
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  outlierDetection:
                    properties:
                      baseEjectionTime:
                        type: string
                      consecutiveGatewayErrors:
                        type: integer
                      consecutiveLocalFailures:
                        type: integer
                      disabled:
                        type: boolean
                      interval:
                        type: string
                      maxEjectionPercent:
                        type: integer
                      maxFailures:
                        type: integer
                      minHealthPercent:
                        type: integer
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  retryBudget:
                    properties:
                      minConcurrency:
                        type: integer
                      percent:
                        type: number
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  tcpKeepalive:
                    properties:
                      interval:
                        type: string
                      probes:
                        type: integer
                      time:
                        type: string
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  warmUp:
                    properties:
                      aggression:
                        type: number
                      duration:
                        type: string
                      minPercent:
                        type: number
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                type: object
                x-kubernetes-preserve-unknown-fields: true
              envoyExtensions:
                items:
                  properties:
                    arguments:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    consulVersion:
                      type: string
                    envoyVersion:
                      type: string
                    name:
                      type: string
                    required:
                      type: boolean
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                type: array
              expose:
                properties:
                  checks:
                    type: boolean
                  paths:
                    items:
                      properties:
                        listenerPort:
                          type: integer
                        localPathPort:
                          type: integer
                        path:
                          type: string
                        protocol:
                          type: string
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                type: object
                x-kubernetes-preserve-unknown-fields: true
              failoverPolicy:
                properties:
                  mode:
                    type: string
                  regions:
                    items:
                      type: string
                    type: array
                type: object
                x-kubernetes-preserve-unknown-fields: true
              meshGateway:
                properties:
                  mode:
                    type: string
                type: object
                x-kubernetes-preserve-unknown-fields: true
              mode:
                type: string
              mutualTLSMode:
                type: string
              prioritizeByLocality:
                properties:
                  distribute:
                    items:
                      properties:
                        from:
                          type: string
                        to:
                          additionalProperties:
                            type: integer
                          type: object
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                  mode:
                    type: string
                  regionFailover:
                    items:
                      properties:
                        from:
                          type: string
                        to:
                          type: string
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                type: object
                x-kubernetes-preserve-unknown-fields: true
              routeDefaults:
                properties:
                  idleTimeout:
                    type: string
                  numRetries:
                    type: integer
                  perTryTimeout:
                    type: string
                  requestTimeout:
                    type: string
                  retryBackOff:
                    properties:
                      baseInterval:
                        type: string
                      maxInterval:
                        type: string
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  retryOn:
                    items:
                      type: string
                    type: array
                  retryOnStatusCodes:
                    items:
                      type: integer
                    type: array
                  retryOtherHosts:
                    type: boolean
                type: object
                x-kubernetes-preserve-unknown-fields: true
              tracing:
                properties:
                  address:
                    type: string
                  sampling:
                    type: number
                  tags:
                    additionalProperties:
                      type: string
                    type: object
                type: object
                x-kubernetes-preserve-unknown-fields: true
              transparentProxy:
                properties:
                  dialedDirectly:
                    type: boolean
                  outboundListenerPort:
                    type: integer
                type: object
                x-kubernetes-preserve-unknown-fields: true
            type: object
            x-kubernetes-preserve-unknown-fields: true
          status:
            properties:
              conditions:
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      type: integer
                    reason:
                      type: string
                    status:
                      type: string
                    type:
                      type: string
                  type: object
                type: array
              lastSyncedTime:
                format: date-time
                type: string
            type: object
        type: object
        x-kubernetes-preserve-unknown-fields: true
        x-kubernetes-validations:
        - message: the name must be global
          rule: self.metadata.name == 'global'
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
{{ include "consul.crdMetadata" (dict "root" $ "plural" "meshes") }}
spec:
  group: consul.hashicorp.com
  names:
    kind: Mesh
    plural: meshes
    singular: mesh
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Synced")].status
      name: Synced
      type: string
    - jsonPath: .status.lastSyncedTime
      name: Last Synced
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.conditions[?(@.type=="Synced")].reason
      name: Reason
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        properties:
          spec:
            properties:
              allowEnablingPermissiveMutualTLS:
                type: boolean
              http:
                properties:
                  incoming:
                    properties:
                      requestNormalization:
                        properties:
                          headersWithUnderscoresAction:
                            type: string
                          insecureDisablePathNormalization:
                            type: boolean
                          mergeSlashes:
                            type: boolean
                          pathWithEscapedSlashesAction:
                            type: string
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  sanitizeXForwardedClientCert:
                    type: boolean
                type: object
                x-kubernetes-preserve-unknown-fields: true
              peering:
                properties:
                  peerThroughMeshGateways:
                    type: boolean
                type: object
                x-kubernetes-preserve-unknown-fields: true
              tls:
                properties:
                  incoming:
                    properties:
                      cipherSuites:
                        items:
                          type: string
                        type: array
                      ecdhCurves:
                        items:
                          type: string
                        type: array
                      tlsMaxVersion:
                        type: string
                      tlsMinVersion:
                        type: string
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  outgoing:
                    properties:
                      cipherSuites:
                        items:
                          type: string
                        type: array
                      ecdhCurves:
                        items:
                          type: string
                        type: array
                      tlsMaxVersion:
                        type: string
                      tlsMinVersion:
                        type: string
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                type: object
                x-kubernetes-preserve-unknown-fields: true
              transparentProxy:
                properties:
                  meshDestinationsOnly:
                    type: boolean
                type: object
                x-kubernetes-preserve-unknown-fields: true
              validateClusters:
                type: boolean
            type: object
            x-kubernetes-preserve-unknown-fields: true
          status:
            properties:
              conditions:
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      type: integer
                    reason:
                      type: string
                    status:
                      type: string
                    type:
                      type: string
                  type: object
                type: array
              lastSyncedTime:
                format: date-time
                type: string
            type: object
        type: object
        x-kubernetes-preserve-unknown-fields: true
        x-kubernetes-validations:
        - message: the name must be mesh
          rule: self.metadata.name == 'mesh'
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
{{ include "consul.crdMetadata" (dict "root" $ "plural" "jwtproviders") }}
spec:
  group: consul.hashicorp.com
  names:
    kind: JWTProvider
    plural: jwtproviders
    shortNames:
    - jwt-provider
    singular: jwtprovider
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Synced")].status
      name: Synced
      type: string
    - jsonPath: .status.lastSyncedTime
      name: Last Synced
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.conditions[?(@.type=="Synced")].reason
      name: Reason
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        properties:
          spec:
            properties:
              audiences:
                items:
                  type: string
                type: array
              cacheConfig:
                properties:
                  size:
                    type: integer
                type: object
                x-kubernetes-preserve-unknown-fields: true
              claimsToHeaders:
                items:
                  properties:
                    claim:
                      type: string
                    header:
                      type: string
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                type: array
              clockSkewSeconds:
                type: integer
              forwarding:
                properties:
                  headerName:
                    type: string
                  padForwardPayloadHeader:
                    type: boolean
                type: object
                x-kubernetes-preserve-unknown-fields: true
              issuer:
                type: string
              jsonWebKeySet:
                properties:
                  local:
                    properties:
                      filename:
                        type: string
                      jwks:
                        type: string
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  remote:
                    properties:
                      UseSNI:
                        type: boolean
                      cacheDuration:
                        type: string
                      fetchAsynchronously:
                        type: boolean
                      jwksCluster:
                        properties:
                          connectTimeout:
                            type: string
                          discoveryType:
                            type: string
                          tlsCertificates:
                            properties:
                              caCertificateProviderInstance:
                                properties:
                                  certificateName:
                                    type: string
                                  instanceName:
                                    type: string
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                              trustedCA:
                                properties:
                                  environmentVariable:
                                    type: string
                                  filename:
                                    type: string
                                  inlineBytes:
                                    type: string
                                  inlineString:
                                    type: string
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      requestTimeoutMs:
                        type: integer
                      retryPolicy:
                        properties:
                          numRetries:
                            type: integer
                          retryPolicyBackOff:
                            properties:
                              baseInterval:
                                type: string
                              maxInterval:
                                type: string
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      uri:
                        type: string
                      useSNI:
                        type: boolean
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                type: object
                x-kubernetes-preserve-unknown-fields: true
              locations:
                items:
                  properties:
                    cookie:
                      properties:
                        name:
                          type: string
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    header:
                      properties:
                        forward:
                          type: boolean
                        name:
                          type: string
                        valuePrefix:
                          type: string
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    queryParam:
                      properties:
                        name:
                          type: string
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                type: array
              reject:
                type: boolean
            type: object
            x-kubernetes-preserve-unknown-fields: true
          status:
            properties:
              conditions:
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      type: integer
                    reason:
                      type: string
                    status:
                      type: string
                    type:
                      type: string
                  type: object
                type: array
              lastSyncedTime:
                format: date-time
                type: string
            type: object
        type: object
        x-kubernetes-preserve-unknown-fields: true
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
{{ include "consul.crdMetadata" (dict "root" $ "plural" "samenessgroups") }}
spec:
  group: consul.hashicorp.com
  names:
    kind: SamenessGroup
    plural: samenessgroups
    shortNames:
    - sameness-group
    singular: samenessgroup
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Synced")].status
      name: Synced
      type: string
    - jsonPath: .status.lastSyncedTime
      name: Last Synced
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.conditions[?(@.type=="Synced")].reason
      name: Reason
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        properties:
          spec:
            properties:
              defaultForFailover:
                type: boolean
              includeLocal:
                type: boolean
              members:
                items:
                  properties:
                    partition:
                      type: string
                    peer:
                      type: string
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                type: array
            type: object
            x-kubernetes-preserve-unknown-fields: true
          status:
            properties:
              conditions:
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      type: integer
                    reason:
                      type: string
                    status:
                      type: string
                    type:
                      type: string
                  type: object
                type: array
              lastSyncedTime:
                format: date-time
                type: string
            type: object
        type: object
        x-kubernetes-preserve-unknown-fields: true
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
{{ include "consul.crdMetadata" (dict "root" $ "plural" "controlplanerequestlimits") }}
spec:
  group: consul.hashicorp.com
  names:
    kind: ControlPlaneRequestLimit
    plural: controlplanerequestlimits
    shortNames:
    - control-plane-request-limit
    singular: controlplanerequestlimit
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Synced")].status
      name: Synced
      type: string
    - jsonPath: .status.lastSyncedTime
      name: Last Synced
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.conditions[?(@.type=="Synced")].reason
      name: Reason
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        properties:
          spec:
            properties:
              acl:
                properties:
                  readRate:
                    type: number
                  writeRate:
                    type: number
                type: object
                x-kubernetes-preserve-unknown-fields: true
              autoConfig:
                properties:
                  readRate:
                    type: number
                  writeRate:
                    type: number
                type: object
                x-kubernetes-preserve-unknown-fields: true
              catalog:
                properties:
                  readRate:
                    type: number
                  writeRate:
                    type: number
                type: object
                x-kubernetes-preserve-unknown-fields: true
              configEntry:
                properties:
                  readRate:
                    type: number
                  writeRate:
                    type: number
                type: object
                x-kubernetes-preserve-unknown-fields: true
              connectCA:
                properties:
                  readRate:
                    type: number
                  writeRate:
                    type: number
                type: object
                x-kubernetes-preserve-unknown-fields: true
              coordinate:
                properties:
                  readRate:
                    type: number
                  writeRate:
                    type: number
                type: object
                x-kubernetes-preserve-unknown-fields: true
              dataPlane:
                properties:
                  readRate:
                    type: number
                  writeRate:
                    type: number
                type: object
                x-kubernetes-preserve-unknown-fields: true
              discoveryChain:
                properties:
                  readRate:
                    type: number
                  writeRate:
                    type: number
                type: object
                x-kubernetes-preserve-unknown-fields: true
              dns:
                properties:
                  readRate:
                    type: number
                  writeRate:
                    type: number
                type: object
                x-kubernetes-preserve-unknown-fields: true
              federationState:
                properties:
                  readRate:
                    type: number
                  writeRate:
                    type: number
                type: object
                x-kubernetes-preserve-unknown-fields: true
              health:
                properties:
                  readRate:
                    type: number
                  writeRate:
                    type: number
                type: object
                x-kubernetes-preserve-unknown-fields: true
              intention:
                properties:
                  readRate:
                    type: number
                  writeRate:
                    type: number
                type: object
                x-kubernetes-preserve-unknown-fields: true
              internal:
                properties:
                  readRate:
                    type: number
                  writeRate:
                    type: number
                type: object
                x-kubernetes-preserve-unknown-fields: true
              kv:
                properties:
                  readRate:
                    type: number
                  writeRate:
                    type: number
                type: object
                x-kubernetes-preserve-unknown-fields: true
              mode:
                type: string
              peerStream:
                properties:
                  readRate:
                    type: number
                  writeRate:
                    type: number
                type: object
                x-kubernetes-preserve-unknown-fields: true
              peering:
                properties:
                  readRate:
                    type: number
                  writeRate:
                    type: number
                type: object
                x-kubernetes-preserve-unknown-fields: true
              preparedQuery:
                properties:
                  readRate:
                    type: number
                  writeRate:
                    type: number
                type: object
                x-kubernetes-preserve-unknown-fields: true
              readRate:
                type: number
              resource:
                properties:
                  readRate:
                    type: number
                  writeRate:
                    type: number
                type: object
                x-kubernetes-preserve-unknown-fields: true
              serverDiscovery:
                properties:
                  readRate:
                    type: number
                  writeRate:
                    type: number
                type: object
                x-kubernetes-preserve-unknown-fields: true
              session:
                properties:
                  readRate:
                    type: number
                  writeRate:
                    type: number
                type: object
                x-kubernetes-preserve-unknown-fields: true
              subscribe:
                properties:
                  readRate:
                    type: number
                  writeRate:
                    type: number
                type: object
                x-kubernetes-preserve-unknown-fields: true
              tenancy:
                properties:
                  readRate:
                    type: number
                  writeRate:
                    type: number
                type: object
                x-kubernetes-preserve-unknown-fields: true
              tokens:
                properties:
                  overrides:
                    items:
                      properties:
                        accessorID:
                          type: string
                        readRate:
                          type: number
                        writeRate:
                          type: number
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                  readRate:
                    type: number
                  writeRate:
                    type: number
                type: object
                x-kubernetes-preserve-unknown-fields: true
              txn:
                properties:
                  readRate:
                    type: number
                  writeRate:
                    type: number
                type: object
                x-kubernetes-preserve-unknown-fields: true
              writeRate:
                type: number
            type: object
            x-kubernetes-preserve-unknown-fields: true
          status:
            properties:
              conditions:
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      type: integer
                    reason:
                      type: string
                    status:
                      type: string
                    type:
                      type: string
                  type: object
                type: array
              lastSyncedTime:
                format: date-time
                type: string
            type: object
        type: object
        x-kubernetes-preserve-unknown-fields: true
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
{{ include "consul.crdMetadata" (dict "root" $ "plural" "servicedefaults") }}
spec:
  group: consul.hashicorp.com
  names:
    kind: ServiceDefaults
    plural: servicedefaults
    shortNames:
    - service-defaults
    singular: servicedefaults
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Synced")].status
      name: Synced
      type: string
    - jsonPath: .status.lastSyncedTime
      name: Last Synced
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.conditions[?(@.type=="Synced")].reason
      name: Reason
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        properties:
          spec:
            properties:
              balanceInboundConnections:
                type: string
              destination:
                properties:
                  addresses:
                    items:
                      type: string
                    type: array
                  direct:
                    type: boolean
                  port:
                    type: integer
                type: object
                x-kubernetes-preserve-unknown-fields: true
              envoyExtensions:
                items:
                  properties:
                    arguments:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    consulVersion:
                      type: string
                    envoyVersion:
                      type: string
                    name:
                      type: string
                    required:
                      type: boolean
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                type: array
              expose:
                properties:
                  checks:
                    type: boolean
                  paths:
                    items:
                      properties:
                        listenerPort:
                          type: integer
                        localPathPort:
                          type: integer
                        path:
                          type: string
                        protocol:
                          type: string
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                type: object
                x-kubernetes-preserve-unknown-fields: true
              externalSNI:
                type: string
              localConnectTimeoutMs:
                type: integer
              localRequestTimeoutMs:
                type: integer
              maxInboundConnections:
                type: integer
              maxRequestHeadersKB:
                type: integer
              meshDestinationsOnly:
                type: boolean
              meshGateway:
                properties:
                  mode:
                    type: string
                type: object
                x-kubernetes-preserve-unknown-fields: true
              mode:
                type: string
              mutualTLSMode:
                type: string
              plaintextIntentions:
                type: boolean
              ports:
                items:
                  properties:
                    mutualTLSMode:
                      type: string
                    port:
                      type: integer
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                type: array
              protocol:
                type: string
              rateLimits:
                properties:
                  instanceLevel:
                    properties:
                      perCaller:
                        type: boolean
                      requestsMaxBurst:
                        type: integer
                      requestsPerSecond:
                        type: integer
                      routes:
                        items:
                          properties:
                            pathExact:
                              type: string
                            pathPrefix:
                              type: string
                            pathRegex:
                              type: string
                            requestsMaxBurst:
                              type: integer
                            requestsPerSecond:
                              type: integer
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        type: array
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                type: object
                x-kubernetes-preserve-unknown-fields: true
              transparentProxy:
                properties:
                  dialedDirectly:
                    type: boolean
                  outboundListenerPort:
                    type: integer
                type: object
                x-kubernetes-preserve-unknown-fields: true
              trustedHops:
                type: integer
              upstreamConfig:
                properties:
                  defaults:
                    properties:
                      balanceOutboundConnections:
                        type: string
                      connectTimeoutMs:
                        type: integer
                      envoyClusterJSON:
                        type: string
                      envoyListenerJSON:
                        type: string
                      limits:
                        properties:
                          maxConcurrentRequests:
                            type: integer
                          maxConnections:
                            type: integer
                          maxPendingRequests:
                            type: integer
                          passiveHealthCheck:
                            properties:
                              baseEjectionTime:
                                type: string
                              consecutive5xx:
                                type: integer
                              consecutiveGatewayFailure:
                                type: integer
                              enforcingConsecutive5xx:
                                type: integer
                              enforcingConsecutiveGatewayFailure:
                                type: integer
                              interval:
                                type: string
                              maxEjectionPercent:
                                type: integer
                              maxFailures:
                                type: integer
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      meshGateway:
                        properties:
                          mode:
                            type: string
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      name:
                        type: string
                      namespace:
                        type: string
                      partition:
                        type: string
                      passiveHealthCheck:
                        properties:
                          baseEjectionTime:
                            type: string
                          consecutive5xx:
                            type: integer
                          consecutiveGatewayFailure:
                            type: integer
                          enforcingConsecutive5xx:
                            type: integer
                          enforcingConsecutiveGatewayFailure:
                            type: integer
                          interval:
                            type: string
                          maxEjectionPercent:
                            type: integer
                          maxFailures:
                            type: integer
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      peer:
                        type: string
                      protocol:
                        type: string
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  overrides:
                    items:
                      properties:
                        balanceOutboundConnections:
                          type: string
                        connectTimeoutMs:
                          type: integer
                        envoyClusterJSON:
                          type: string
                        envoyListenerJSON:
                          type: string
                        limits:
                          properties:
                            maxConcurrentRequests:
                              type: integer
                            maxConnections:
                              type: integer
                            maxPendingRequests:
                              type: integer
                            passiveHealthCheck:
                              properties:
                                baseEjectionTime:
                                  type: string
                                consecutive5xx:
                                  type: integer
                                consecutiveGatewayFailure:
                                  type: integer
                                enforcingConsecutive5xx:
                                  type: integer
                                enforcingConsecutiveGatewayFailure:
                                  type: integer
                                interval:
                                  type: string
                                maxEjectionPercent:
                                  type: integer
                                maxFailures:
                                  type: integer
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        meshGateway:
                          properties:
                            mode:
                              type: string
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        name:
                          type: string
                        namespace:
                          type: string
                        partition:
                          type: string
                        passiveHealthCheck:
                          properties:
                            baseEjectionTime:
                              type: string
                            consecutive5xx:
                              type: integer
                            consecutiveGatewayFailure:
                              type: integer
                            enforcingConsecutive5xx:
                              type: integer
                            enforcingConsecutiveGatewayFailure:
                              type: integer
                            interval:
                              type: string
                            maxEjectionPercent:
                              type: integer
                            maxFailures:
                              type: integer
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        peer:
                          type: string
                        protocol:
                          type: string
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                type: object
                x-kubernetes-preserve-unknown-fields: true
            type: object
            x-kubernetes-preserve-unknown-fields: true
          status:
            properties:
              conditions:
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      type: integer
                    reason:
                      type: string
                    status:
                      type: string
                    type:
                      type: string
                  type: object
                type: array
              lastSyncedTime:
                format: date-time
                type: string
            type: object
        type: object
        x-kubernetes-preserve-unknown-fields: true
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
{{ include "consul.crdMetadata" (dict "root" $ "plural" "serviceresolvers") }}
spec:
  group: consul.hashicorp.com
  names:
    kind: ServiceResolver
    plural: serviceresolvers
    shortNames:
    - service-resolver
    singular: serviceresolver
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Synced")].status
      name: Synced
      type: string
    - jsonPath: .status.lastSyncedTime
      name: Last Synced
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.conditions[?(@.type=="Synced")].reason
      name: Reason
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        properties:
          spec:
            properties:
              connectTimeout:
                type: string
              defaultSubset:
                type: string
              failover:
                additionalProperties:
                  properties:
                    datacenters:
                      items:
                        type: string
                      type: array
                    namespace:
                      type: string
                    policy:
                      properties:
                        mode:
                          type: string
                        regions:
                          items:
                            type: string
                          type: array
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    samenessGroup:
                      type: string
                    service:
                      type: string
                    serviceSubset:
                      type: string
                    targets:
                      items:
                        properties:
                          datacenter:
                            type: string
                          namespace:
                            type: string
                          partition:
                            type: string
                          peer:
                            type: string
                          service:
                            type: string
                          serviceSubset:
                            type: string
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      type: array
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                type: object
              loadBalancer:
                properties:
                  hashPolicies:
                    items:
                      properties:
                        cookieConfig:
                          properties:
                            path:
                              type: string
                            session:
                              type: boolean
                            ttl:
                              type: string
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        field:
                          type: string
                        fieldValue:
                          type: string
                        sourceIP:
                          type: boolean
                        terminal:
                          type: boolean
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                  leastRequestConfig:
                    properties:
                      choiceCount:
                        type: integer
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  policy:
                    type: string
                  ringHashConfig:
                    properties:
                      maximumRingSize:
                        type: integer
                      minimumRingSize:
                        type: integer
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                type: object
                x-kubernetes-preserve-unknown-fields: true
              policy:
                properties:
                  connectTimeout:
                    type: string
                  limits:
                    properties:
                      idleTimeout:
                        type: string
                      maxConcurrentRequests:
                        type: integer
                      maxConcurrentStreams:
                        type: integer
                      maxConnectionDuration:
                        type: string
                      maxConnections:
                        type: integer
                      maxPendingRequests:
                        type: integer
                      maxRequestsPerConnection:
                        type: integer
                      maxRetries:
                        type: integer
                      unlimited:
                        type: boolean
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  loadBalancer:
                    properties:
                      hashPolicies:
                        items:
                          properties:
                            cookieConfig:
                              properties:
                                path:
                                  type: string
                                session:
                                  type: boolean
                                ttl:
                                  type: string
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                            field:
                              type: string
                            fieldValue:
                              type: string
                            sourceIP:
                              type: boolean
                            terminal:
                              type: boolean
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        type: array
                      leastRequestConfig:
                        properties:
                          choiceCount:
                            type: integer
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      policy:
                        type: string
                      ringHashConfig:
                        properties:
                          maximumRingSize:
                            type: integer
                          minimumRingSize:
                            type: integer
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  outlierDetection:
                    properties:
                      baseEjectionTime:
                        type: string
                      consecutiveGatewayErrors:
                        type: integer
                      consecutiveLocalFailures:
                        type: integer
                      disabled:
                        type: boolean
                      interval:
                        type: string
                      maxEjectionPercent:
                        type: integer
                      maxFailures:
                        type: integer
                      minHealthPercent:
                        type: integer
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  retryBudget:
                    properties:
                      minConcurrency:
                        type: integer
                      percent:
                        type: number
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  tcpKeepalive:
                    properties:
                      interval:
                        type: string
                      probes:
                        type: integer
                      time:
                        type: string
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  warmUp:
                    properties:
                      aggression:
                        type: number
                      duration:
                        type: string
                      minPercent:
                        type: number
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                type: object
                x-kubernetes-preserve-unknown-fields: true
              prioritizeByLocality:
                properties:
                  distribute:
                    items:
                      properties:
                        from:
                          type: string
                        to:
                          additionalProperties:
                            type: integer
                          type: object
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                  mode:
                    type: string
                  regionFailover:
                    items:
                      properties:
                        from:
                          type: string
                        to:
                          type: string
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                type: object
                x-kubernetes-preserve-unknown-fields: true
              redirect:
                properties:
                  datacenter:
                    type: string
                  namespace:
                    type: string
                  partition:
                    type: string
                  peer:
                    type: string
                  samenessGroup:
                    type: string
                  service:
                    type: string
                  serviceSubset:
                    type: string
                type: object
                x-kubernetes-preserve-unknown-fields: true
              requestTimeout:
                type: string
              subsets:
                additionalProperties:
                  properties:
                    filter:
                      type: string
                    onlyPassing:
                      type: boolean
                    policy:
                      properties:
                        connectTimeout:
                          type: string
                        limits:
                          properties:
                            idleTimeout:
                              type: string
                            maxConcurrentRequests:
                              type: integer
                            maxConcurrentStreams:
                              type: integer
                            maxConnectionDuration:
                              type: string
                            maxConnections:
                              type: integer
                            maxPendingRequests:
                              type: integer
                            maxRequestsPerConnection:
                              type: integer
                            maxRetries:
                              type: integer
                            unlimited:
                              type: boolean
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        loadBalancer:
                          properties:
                            hashPolicies:
                              items:
                                properties:
                                  cookieConfig:
                                    properties:
                                      path:
                                        type: string
                                      session:
                                        type: boolean
                                      ttl:
                                        type: string
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                  field:
                                    type: string
                                  fieldValue:
                                    type: string
                                  sourceIP:
                                    type: boolean
                                  terminal:
                                    type: boolean
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                              type: array
                            leastRequestConfig:
                              properties:
                                choiceCount:
                                  type: integer
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                            policy:
                              type: string
                            ringHashConfig:
                              properties:
                                maximumRingSize:
                                  type: integer
                                minimumRingSize:
                                  type: integer
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        outlierDetection:
                          properties:
                            baseEjectionTime:
                              type: string
                            consecutiveGatewayErrors:
                              type: integer
                            consecutiveLocalFailures:
                              type: integer
                            disabled:
                              type: boolean
                            interval:
                              type: string
                            maxEjectionPercent:
                              type: integer
                            maxFailures:
                              type: integer
                            minHealthPercent:
                              type: integer
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        retryBudget:
                          properties:
                            minConcurrency:
                              type: integer
                            percent:
                              type: number
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        tcpKeepalive:
                          properties:
                            interval:
                              type: string
                            probes:
                              type: integer
                            time:
                              type: string
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        warmUp:
                          properties:
                            aggression:
                              type: number
                            duration:
                              type: string
                            minPercent:
                              type: number
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                type: object
            type: object
            x-kubernetes-preserve-unknown-fields: true
          status:
            properties:
              conditions:
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      type: integer
                    reason:
                      type: string
                    status:
                      type: string
                    type:
                      type: string
                  type: object
                type: array
              lastSyncedTime:
                format: date-time
                type: string
            type: object
        type: object
        x-kubernetes-preserve-unknown-fields: true
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
{{ include "consul.crdMetadata" (dict "root" $ "plural" "servicesplitters") }}
spec:
  group: consul.hashicorp.com
  names:
    kind: ServiceSplitter
    plural: servicesplitters
    shortNames:
    - service-splitter
    singular: servicesplitter
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Synced")].status
      name: Synced
      type: string
    - jsonPath: .status.lastSyncedTime
      name: Last Synced
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.conditions[?(@.type=="Synced")].reason
      name: Reason
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        properties:
          spec:
            properties:
              splits:
                items:
                  properties:
                    namespace:
                      type: string
                    partition:
                      type: string
                    requestHeaders:
                      properties:
                        add:
                          additionalProperties:
                            type: string
                          type: object
                        remove:
                          items:
                            type: string
                          type: array
                        set:
                          additionalProperties:
                            type: string
                          type: object
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    responseHeaders:
                      properties:
                        add:
                          additionalProperties:
                            type: string
                          type: object
                        remove:
                          items:
                            type: string
                          type: array
                        set:
                          additionalProperties:
                            type: string
                          type: object
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    service:
                      type: string
                    serviceSubset:
                      type: string
                    weight:
                      type: number
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                type: array
            type: object
            x-kubernetes-preserve-unknown-fields: true
          status:
            properties:
              conditions:
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      type: integer
                    reason:
                      type: string
                    status:
                      type: string
                    type:
                      type: string
                  type: object
                type: array
              lastSyncedTime:
                format: date-time
                type: string
            type: object
        type: object
        x-kubernetes-preserve-unknown-fields: true
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
{{ include "consul.crdMetadata" (dict "root" $ "plural" "servicerouters") }}
spec:
  group: consul.hashicorp.com
  names:
    kind: ServiceRouter
    plural: servicerouters
    shortNames:
    - service-router
    singular: servicerouter
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Synced")].status
      name: Synced
      type: string
    - jsonPath: .status.lastSyncedTime
      name: Last Synced
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.conditions[?(@.type=="Synced")].reason
      name: Reason
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        properties:
          spec:
            properties:
              routes:
                items:
                  properties:
                    destination:
                      properties:
                        cors:
                          properties:
                            allowCredentials:
                              type: boolean
                            allowHeaders:
                              items:
                                type: string
                              type: array
                            allowMethods:
                              items:
                                type: string
                              type: array
                            allowOrigins:
                              items:
                                properties:
                                  exact:
                                    type: string
                                  prefix:
                                    type: string
                                  regex:
                                    type: string
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                              type: array
                            exposeHeaders:
                              items:
                                type: string
                              type: array
                            ignoreUnmatchedPreflights:
                              type: boolean
                            maxAge:
                              type: string
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        directResponse:
                          properties:
                            body:
                              type: string
                            status:
                              type: integer
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        fault:
                          properties:
                            abort:
                              properties:
                                grpcStatus:
                                  type: string
                                percent:
                                  type: number
                                status:
                                  type: integer
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                            at:
                              type: string
                            delay:
                              properties:
                                fixed:
                                  type: string
                                percent:
                                  type: number
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        hostRewrite:
                          type: string
                        idleTimeout:
                          type: string
                        mirrors:
                          items:
                            properties:
                              namespace:
                                type: string
                              partition:
                                type: string
                              percent:
                                type: number
                              service:
                                type: string
                              serviceSubset:
                                type: string
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                          type: array
                        namespace:
                          type: string
                        numRetries:
                          type: integer
                        partition:
                          type: string
                        pathRegexRewrite:
                          properties:
                            pattern:
                              type: string
                            substitution:
                              type: string
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        perTryTimeout:
                          type: string
                        prefixRewrite:
                          type: string
                        redirect:
                          properties:
                            host:
                              type: string
                            path:
                              type: string
                            port:
                              type: integer
                            prefixRewrite:
                              type: string
                            scheme:
                              type: string
                            status:
                              type: integer
                            stripQuery:
                              type: boolean
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        requestHeaders:
                          properties:
                            add:
                              additionalProperties:
                                type: string
                              type: object
                            remove:
                              items:
                                type: string
                              type: array
                            set:
                              additionalProperties:
                                type: string
                              type: object
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        requestTimeout:
                          type: string
                        responseHeaders:
                          properties:
                            add:
                              additionalProperties:
                                type: string
                              type: object
                            remove:
                              items:
                                type: string
                              type: array
                            set:
                              additionalProperties:
                                type: string
                              type: object
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        retryBackOff:
                          properties:
                            baseInterval:
                              type: string
                            maxInterval:
                              type: string
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        retryOn:
                          items:
                            type: string
                          type: array
                        retryOnConnectFailure:
                          type: boolean
                        retryOnStatusCodes:
                          items:
                            type: integer
                          type: array
                        retryOtherHosts:
                          type: boolean
                        service:
                          type: string
                        serviceSubset:
                          type: string
                        splits:
                          items:
                            properties:
                              namespace:
                                type: string
                              partition:
                                type: string
                              requestHeaders:
                                properties:
                                  add:
                                    additionalProperties:
                                      type: string
                                    type: object
                                  remove:
                                    items:
                                      type: string
                                    type: array
                                  set:
                                    additionalProperties:
                                      type: string
                                    type: object
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                              responseHeaders:
                                properties:
                                  add:
                                    additionalProperties:
                                      type: string
                                    type: object
                                  remove:
                                    items:
                                      type: string
                                    type: array
                                  set:
                                    additionalProperties:
                                      type: string
                                    type: object
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                              service:
                                type: string
                              serviceSubset:
                                type: string
                              weight:
                                type: number
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                          type: array
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    match:
                      properties:
                        callers:
                          items:
                            properties:
                              meta:
                                additionalProperties:
                                  type: string
                                type: object
                              name:
                                type: string
                              namespace:
                                type: string
                              subset:
                                type: string
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                          type: array
                        http:
                          properties:
                            caseInsensitive:
                              type: boolean
                            header:
                              items:
                                properties:
                                  exact:
                                    type: string
                                  invert:
                                    type: boolean
                                  name:
                                    type: string
                                  prefix:
                                    type: string
                                  present:
                                    type: boolean
                                  regex:
                                    type: string
                                  suffix:
                                    type: string
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                              type: array
                            methods:
                              items:
                                type: string
                              type: array
                            pathExact:
                              type: string
                            pathPrefix:
                              type: string
                            pathRegex:
                              type: string
                            queryParam:
                              items:
                                properties:
                                  exact:
                                    type: string
                                  name:
                                    type: string
                                  present:
                                    type: boolean
                                  regex:
                                    type: string
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                              type: array
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                type: array
              unmatched:
                type: integer
            type: object
            x-kubernetes-preserve-unknown-fields: true
          status:
            properties:
              conditions:
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      type: integer
                    reason:
                      type: string
                    status:
                      type: string
                    type:
                      type: string
                  type: object
                type: array
              lastSyncedTime:
                format: date-time
                type: string
            type: object
        type: object
        x-kubernetes-preserve-unknown-fields: true
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
{{ include "consul.crdMetadata" (dict "root" $ "plural" "serviceintentions") }}
spec:
  group: consul.hashicorp.com
  names:
    kind: ServiceIntentions
    plural: serviceintentions
    shortNames:
    - service-intentions
    singular: serviceintentions
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Synced")].status
      name: Synced
      type: string
    - jsonPath: .status.lastSyncedTime
      name: Last Synced
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.conditions[?(@.type=="Synced")].reason
      name: Reason
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        properties:
          spec:
            properties:
              destination:
                properties:
                  name:
                    type: string
                  namespace:
                    type: string
                required:
                - name
                type: object
                x-kubernetes-preserve-unknown-fields: true
                x-kubernetes-validations:
                - message: the destination is immutable
                  rule: self == oldSelf
              dryRun:
                type: boolean
              dryRunSources:
                items:
                  properties:
                    action:
                      type: string
                    description:
                      type: string
                    name:
                      type: string
                    namespace:
                      type: string
                    partition:
                      type: string
                    peer:
                      type: string
                    permissions:
                      items:
                        properties:
                          action:
                            type: string
                          hosts:
                            items:
                              type: string
                            type: array
                          http:
                            properties:
                              header:
                                items:
                                  properties:
                                    contains:
                                      type: string
                                    exact:
                                      type: string
                                    ignoreCase:
                                      type: boolean
                                    invert:
                                      type: boolean
                                    name:
                                      type: string
                                    prefix:
                                      type: string
                                    present:
                                      type: boolean
                                    regex:
                                      type: string
                                    suffix:
                                      type: string
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                type: array
                              methods:
                                items:
                                  type: string
                                type: array
                              pathExact:
                                type: string
                              pathPrefix:
                                type: string
                              pathRegex:
                                type: string
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                          ips:
                            items:
                              type: string
                            type: array
                          jwt:
                            properties:
                              providers:
                                items:
                                  properties:
                                    name:
                                      type: string
                                    verifyClaims:
                                      items:
                                        properties:
                                          contains:
                                            type: string
                                          path:
                                            items:
                                              type: string
                                            type: array
                                          value:
                                            type: string
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                      type: array
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                type: array
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                          mutualTLS:
                            type: boolean
                          not:
                            items:
                              properties:
                                hosts:
                                  items:
                                    type: string
                                  type: array
                                http:
                                  properties:
                                    header:
                                      items:
                                        properties:
                                          contains:
                                            type: string
                                          exact:
                                            type: string
                                          ignoreCase:
                                            type: boolean
                                          invert:
                                            type: boolean
                                          name:
                                            type: string
                                          prefix:
                                            type: string
                                          present:
                                            type: boolean
                                          regex:
                                            type: string
                                          suffix:
                                            type: string
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                      type: array
                                    methods:
                                      items:
                                        type: string
                                      type: array
                                    pathExact:
                                      type: string
                                    pathPrefix:
                                      type: string
                                    pathRegex:
                                      type: string
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                ips:
                                  items:
                                    type: string
                                  type: array
                                jwt:
                                  properties:
                                    providers:
                                      items:
                                        properties:
                                          name:
                                            type: string
                                          verifyClaims:
                                            items:
                                              properties:
                                                contains:
                                                  type: string
                                                path:
                                                  items:
                                                    type: string
                                                  type: array
                                                value:
                                                  type: string
                                              type: object
                                              x-kubernetes-preserve-unknown-fields: true
                                            type: array
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                      type: array
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                mutualTLS:
                                  type: boolean
                                ports:
                                  items:
                                    type: integer
                                  type: array
                                remoteIPs:
                                  items:
                                    type: string
                                  type: array
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                            type: array
                          ports:
                            items:
                              type: integer
                            type: array
                          remoteIPs:
                            items:
                              type: string
                            type: array
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      type: array
                    samenessGroup:
                      type: string
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                type: array
              jwt:
                properties:
                  providers:
                    items:
                      properties:
                        name:
                          type: string
                        verifyClaims:
                          items:
                            properties:
                              contains:
                                type: string
                              path:
                                items:
                                  type: string
                                type: array
                              value:
                                type: string
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                          type: array
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                type: object
                x-kubernetes-preserve-unknown-fields: true
              sources:
                items:
                  properties:
                    action:
                      type: string
                    description:
                      type: string
                    name:
                      type: string
                    namespace:
                      type: string
                    partition:
                      type: string
                    peer:
                      type: string
                    permissions:
                      items:
                        properties:
                          action:
                            type: string
                          hosts:
                            items:
                              type: string
                            type: array
                          http:
                            properties:
                              header:
                                items:
                                  properties:
                                    contains:
                                      type: string
                                    exact:
                                      type: string
                                    ignoreCase:
                                      type: boolean
                                    invert:
                                      type: boolean
                                    name:
                                      type: string
                                    prefix:
                                      type: string
                                    present:
                                      type: boolean
                                    regex:
                                      type: string
                                    suffix:
                                      type: string
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                type: array
                              methods:
                                items:
                                  type: string
                                type: array
                              pathExact:
                                type: string
                              pathPrefix:
                                type: string
                              pathRegex:
                                type: string
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                          ips:
                            items:
                              type: string
                            type: array
                          jwt:
                            properties:
                              providers:
                                items:
                                  properties:
                                    name:
                                      type: string
                                    verifyClaims:
                                      items:
                                        properties:
                                          contains:
                                            type: string
                                          path:
                                            items:
                                              type: string
                                            type: array
                                          value:
                                            type: string
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                      type: array
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                type: array
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                          mutualTLS:
                            type: boolean
                          not:
                            items:
                              properties:
                                hosts:
                                  items:
                                    type: string
                                  type: array
                                http:
                                  properties:
                                    header:
                                      items:
                                        properties:
                                          contains:
                                            type: string
                                          exact:
                                            type: string
                                          ignoreCase:
                                            type: boolean
                                          invert:
                                            type: boolean
                                          name:
                                            type: string
                                          prefix:
                                            type: string
                                          present:
                                            type: boolean
                                          regex:
                                            type: string
                                          suffix:
                                            type: string
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                      type: array
                                    methods:
                                      items:
                                        type: string
                                      type: array
                                    pathExact:
                                      type: string
                                    pathPrefix:
                                      type: string
                                    pathRegex:
                                      type: string
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                ips:
                                  items:
                                    type: string
                                  type: array
                                jwt:
                                  properties:
                                    providers:
                                      items:
                                        properties:
                                          name:
                                            type: string
                                          verifyClaims:
                                            items:
                                              properties:
                                                contains:
                                                  type: string
                                                path:
                                                  items:
                                                    type: string
                                                  type: array
                                                value:
                                                  type: string
                                              type: object
                                              x-kubernetes-preserve-unknown-fields: true
                                            type: array
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                      type: array
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                mutualTLS:
                                  type: boolean
                                ports:
                                  items:
                                    type: integer
                                  type: array
                                remoteIPs:
                                  items:
                                    type: string
                                  type: array
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                            type: array
                          ports:
                            items:
                              type: integer
                            type: array
                          remoteIPs:
                            items:
                              type: string
                            type: array
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      type: array
                    samenessGroup:
                      type: string
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                type: array
            required:
            - destination
            type: object
            x-kubernetes-preserve-unknown-fields: true
          status:
            properties:
              conditions:
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      type: integer
                    reason:
                      type: string
                    status:
                      type: string
                    type:
                      type: string
                  type: object
                type: array
              lastSyncedTime:
                format: date-time
                type: string
            type: object
        required:
        - spec
        type: object
        x-kubernetes-preserve-unknown-fields: true
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
{{ include "consul.crdMetadata" (dict "root" $ "plural" "ingressgateways") }}
spec:
  group: consul.hashicorp.com
  names:
    kind: IngressGateway
    plural: ingressgateways
    shortNames:
    - ingress-gateway
    singular: ingressgateway
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Synced")].status
      name: Synced
      type: string
    - jsonPath: .status.lastSyncedTime
      name: Last Synced
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.conditions[?(@.type=="Synced")].reason
      name: Reason
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        properties:
          spec:
            properties:
              defaults:
                properties:
                  maxConcurrentRequests:
                    type: integer
                  maxConnections:
                    type: integer
                  maxPendingRequests:
                    type: integer
                  passiveHealthCheck:
                    properties:
                      baseEjectionTime:
                        type: string
                      consecutive5xx:
                        type: integer
                      consecutiveGatewayFailure:
                        type: integer
                      enforcingConsecutive5xx:
                        type: integer
                      enforcingConsecutiveGatewayFailure:
                        type: integer
                      interval:
                        type: string
                      maxEjectionPercent:
                        type: integer
                      maxFailures:
                        type: integer
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                type: object
                x-kubernetes-preserve-unknown-fields: true
              listeners:
                items:
                  properties:
                    port:
                      type: integer
                    protocol:
                      type: string
                    services:
                      items:
                        properties:
                          hosts:
                            items:
                              type: string
                            type: array
                          maxConcurrentRequests:
                            type: integer
                          maxConnections:
                            type: integer
                          maxPendingRequests:
                            type: integer
                          meta:
                            additionalProperties:
                              type: string
                            type: object
                          name:
                            type: string
                          namespace:
                            type: string
                          partition:
                            type: string
                          passiveHealthCheck:
                            properties:
                              baseEjectionTime:
                                type: string
                              consecutive5xx:
                                type: integer
                              consecutiveGatewayFailure:
                                type: integer
                              enforcingConsecutive5xx:
                                type: integer
                              enforcingConsecutiveGatewayFailure:
                                type: integer
                              interval:
                                type: string
                              maxEjectionPercent:
                                type: integer
                              maxFailures:
                                type: integer
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                          requestHeaders:
                            properties:
                              add:
                                additionalProperties:
                                  type: string
                                type: object
                              remove:
                                items:
                                  type: string
                                type: array
                              set:
                                additionalProperties:
                                  type: string
                                type: object
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                          responseHeaders:
                            properties:
                              add:
                                additionalProperties:
                                  type: string
                                type: object
                              remove:
                                items:
                                  type: string
                                type: array
                              set:
                                additionalProperties:
                                  type: string
                                type: object
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                          tls:
                            properties:
                              sds:
                                properties:
                                  certResource:
                                    type: string
                                  clusterName:
                                    type: string
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      type: array
                    tls:
                      properties:
                        cipherSuites:
                          items:
                            type: string
                          type: array
                        enabled:
                          type: boolean
                        sds:
                          properties:
                            certResource:
                              type: string
                            clusterName:
                              type: string
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        tlsMaxVersion:
                          type: string
                        tlsMinVersion:
                          type: string
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                type: array
              tls:
                properties:
                  cipherSuites:
                    items:
                      type: string
                    type: array
                  enabled:
                    type: boolean
                  sds:
                    properties:
                      certResource:
                        type: string
                      clusterName:
                        type: string
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  tlsMaxVersion:
                    type: string
                  tlsMinVersion:
                    type: string
                type: object
                x-kubernetes-preserve-unknown-fields: true
            type: object
            x-kubernetes-preserve-unknown-fields: true
          status:
            properties:
              conditions:
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      type: integer
                    reason:
                      type: string
                    status:
                      type: string
                    type:
                      type: string
                  type: object
                type: array
              lastSyncedTime:
                format: date-time
                type: string
            type: object
        type: object
        x-kubernetes-preserve-unknown-fields: true
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
{{ include "consul.crdMetadata" (dict "root" $ "plural" "terminatinggateways") }}
spec:
  group: consul.hashicorp.com
  names:
    kind: TerminatingGateway
    plural: terminatinggateways
    shortNames:
    - terminating-gateway
    singular: terminatinggateway
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Synced")].status
      name: Synced
      type: string
    - jsonPath: .status.lastSyncedTime
      name: Last Synced
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.conditions[?(@.type=="Synced")].reason
      name: Reason
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        properties:
          spec:
            properties:
              services:
                items:
                  properties:
                    caFile:
                      type: string
                    certFile:
                      type: string
                    disableAutoHostRewrite:
                      type: boolean
                    keyFile:
                      type: string
                    name:
                      type: string
                    namespace:
                      type: string
                    partition:
                      type: string
                    sni:
                      type: string
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                type: array
            type: object
            x-kubernetes-preserve-unknown-fields: true
          status:
            properties:
              conditions:
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      type: integer
                    reason:
                      type: string
                    status:
                      type: string
                    type:
                      type: string
                  type: object
                type: array
              lastSyncedTime:
                format: date-time
                type: string
            type: object
        type: object
        x-kubernetes-preserve-unknown-fields: true
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
{{ include "consul.crdMetadata" (dict "root" $ "plural" "exportedservices") }}
spec:
  group: consul.hashicorp.com
  names:
    kind: ExportedServices
    plural: exportedservices
    shortNames:
    - exported-services
    singular: exportedservices
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Synced")].status
      name: Synced
      type: string
    - jsonPath: .status.lastSyncedTime
      name: Last Synced
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.conditions[?(@.type=="Synced")].reason
      name: Reason
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        properties:
          spec:
            properties:
              services:
                items:
                  properties:
                    consumers:
                      items:
                        properties:
                          partition:
                            type: string
                          peer:
                            type: string
                          samenessGroup:
                            type: string
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      type: array
                    name:
                      type: string
                    namespace:
                      type: string
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                type: array
            type: object
            x-kubernetes-preserve-unknown-fields: true
          status:
            properties:
              conditions:
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      type: integer
                    reason:
                      type: string
                    status:
                      type: string
                    type:
                      type: string
                  type: object
                type: array
              lastSyncedTime:
                format: date-time
                type: string
            type: object
        type: object
        x-kubernetes-preserve-unknown-fields: true
        x-kubernetes-validations:
        - message: the name must be {{ $partition }}
          rule: self.metadata.name == '{{ $partition }}'
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
{{ include "consul.crdMetadata" (dict "root" $ "plural" "registrations") }}
spec:
  group: consul.hashicorp.com
  names:
    kind: Registration
    plural: registrations
    singular: registration
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Synced")].status
      name: Synced
      type: string
    - jsonPath: .status.lastSyncedTime
      name: Last Synced
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.conditions[?(@.type=="Synced")].reason
      name: Reason
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        properties:
          spec:
            properties:
              address:
                type: string
              check:
                properties:
                  checkId:
                    type: string
                  definition:
                    properties:
                      body:
                        type: string
                      deregisterCriticalServiceAfterDuration:
                        type: string
                      grpc:
                        type: string
                      grpcUseTLS:
                        type: boolean
                      header:
                        additionalProperties:
                          items:
                            type: string
                          type: array
                        type: object
                      http:
                        type: string
                      intervalDuration:
                        type: string
                      method:
                        type: string
                      osService:
                        type: string
                      tcp:
                        type: string
                      tcpUseTLS:
                        type: boolean
                      timeoutDuration:
                        type: string
                      tlsServerName:
                        type: string
                      tlsSkipVerify:
                        type: boolean
                      udp:
                        type: string
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  exposedPort:
                    type: integer
                  name:
                    type: string
                  namespace:
                    type: string
                  node:
                    type: string
                  notes:
                    type: string
                  output:
                    type: string
                  partition:
                    type: string
                  serviceId:
                    type: string
                  serviceName:
                    type: string
                  status:
                    type: string
                  type:
                    type: string
                type: object
                x-kubernetes-preserve-unknown-fields: true
              datacenter:
                type: string
              id:
                type: string
              locality:
                properties:
                  region:
                    type: string
                  zone:
                    type: string
                type: object
                x-kubernetes-preserve-unknown-fields: true
              node:
                type: string
              nodeMeta:
                additionalProperties:
                  type: string
                type: object
              partition:
                type: string
              service:
                properties:
                  address:
                    type: string
                  enableTagOverride:
                    type: boolean
                  id:
                    type: string
                  locality:
                    properties:
                      region:
                        type: string
                      zone:
                        type: string
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  meta:
                    additionalProperties:
                      type: string
                    type: object
                  name:
                    type: string
                  namespace:
                    type: string
                  partition:
                    type: string
                  port:
                    type: integer
                  socketPath:
                    type: string
                  taggedAddresses:
                    additionalProperties:
                      properties:
                        address:
                          type: string
                        port:
                          type: integer
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    type: object
                  tags:
                    items:
                      type: string
                    type: array
                  weights:
                    properties:
                      passing:
                        type: integer
                      warning:
                        type: integer
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                type: object
                x-kubernetes-preserve-unknown-fields: true
              skipNodeUpdate:
                type: boolean
              taggedAddresses:
                additionalProperties:
                  type: string
                type: object
            type: object
            x-kubernetes-preserve-unknown-fields: true
          status:
            properties:
              conditions:
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      type: integer
                    reason:
                      type: string
                    status:
                      type: string
                    type:
                      type: string
                  type: object
                type: array
              lastSyncedTime:
                format: date-time
                type: string
              registered:
                properties:
                  checkId:
                    type: string
                  datacenter:
                    type: string
                  namespace:
                    type: string
                  node:
                    type: string
                  partition:
                    type: string
                  serviceId:
                    type: string
                type: object
            type: object
        type: object
        x-kubernetes-preserve-unknown-fields: true
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
{{ include "consul.crdMetadata" (dict "root" $ "plural" "routepolicyfilters") }}
spec:
  group: consul.hashicorp.com
  names:
    kind: RoutePolicyFilter
    plural: routepolicyfilters
    singular: routepolicyfilter
  scope: Namespaced
  versions:
  - name: v1alpha1
    schema:
      openAPIV3Schema:
        properties:
          spec:
            properties:
              access:
                items:
                  properties:
                    action:
                      type: string
                    hosts:
                      items:
                        type: string
                      type: array
                    http:
                      properties:
                        header:
                          items:
                            properties:
                              contains:
                                type: string
                              exact:
                                type: string
                              ignoreCase:
                                type: boolean
                              invert:
                                type: boolean
                              name:
                                type: string
                              prefix:
                                type: string
                              present:
                                type: boolean
                              regex:
                                type: string
                              suffix:
                                type: string
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                          type: array
                        methods:
                          items:
                            type: string
                          type: array
                        pathExact:
                          type: string
                        pathPrefix:
                          type: string
                        pathRegex:
                          type: string
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    ips:
                      items:
                        type: string
                      type: array
                    jwt:
                      properties:
                        providers:
                          items:
                            properties:
                              name:
                                type: string
                              verifyClaims:
                                items:
                                  properties:
                                    contains:
                                      type: string
                                    path:
                                      items:
                                        type: string
                                      type: array
                                    value:
                                      type: string
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                type: array
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                          type: array
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    mutualTLS:
                      type: boolean
                    not:
                      items:
                        properties:
                          hosts:
                            items:
                              type: string
                            type: array
                          http:
                            properties:
                              header:
                                items:
                                  properties:
                                    contains:
                                      type: string
                                    exact:
                                      type: string
                                    ignoreCase:
                                      type: boolean
                                    invert:
                                      type: boolean
                                    name:
                                      type: string
                                    prefix:
                                      type: string
                                    present:
                                      type: boolean
                                    regex:
                                      type: string
                                    suffix:
                                      type: string
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                type: array
                              methods:
                                items:
                                  type: string
                                type: array
                              pathExact:
                                type: string
                              pathPrefix:
                                type: string
                              pathRegex:
                                type: string
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                          ips:
                            items:
                              type: string
                            type: array
                          jwt:
                            properties:
                              providers:
                                items:
                                  properties:
                                    name:
                                      type: string
                                    verifyClaims:
                                      items:
                                        properties:
                                          contains:
                                            type: string
                                          path:
                                            items:
                                              type: string
                                            type: array
                                          value:
                                            type: string
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                      type: array
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                type: array
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                          mutualTLS:
                            type: boolean
                          ports:
                            items:
                              type: integer
                            type: array
                          remoteIPs:
                            items:
                              type: string
                            type: array
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      type: array
                    ports:
                      items:
                        type: integer
                      type: array
                    remoteIPs:
                      items:
                        type: string
                      type: array
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                type: array
              caseInsensitive:
                type: boolean
              cors:
                properties:
                  allowCredentials:
                    type: boolean
                  allowHeaders:
                    items:
                      type: string
                    type: array
                  allowMethods:
                    items:
                      type: string
                    type: array
                  allowOrigins:
                    items:
                      properties:
                        exact:
                          type: string
                        prefix:
                          type: string
                        regex:
                          type: string
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                  exposeHeaders:
                    items:
                      type: string
                    type: array
                  ignoreUnmatchedPreflights:
                    type: boolean
                  maxAge:
                    type: string
                type: object
                x-kubernetes-preserve-unknown-fields: true
              directResponse:
                properties:
                  body:
                    type: string
                  status:
                    type: integer
                type: object
                x-kubernetes-preserve-unknown-fields: true
              fault:
                properties:
                  abort:
                    properties:
                      grpcStatus:
                        type: string
                      percent:
                        type: number
                      status:
                        type: integer
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  at:
                    type: string
                  delay:
                    properties:
                      fixed:
                        type: string
                      percent:
                        type: number
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                type: object
                x-kubernetes-preserve-unknown-fields: true
              hostRewrite:
                type: string
              mirrors:
                items:
                  properties:
                    namespace:
                      type: string
                    partition:
                      type: string
                    percent:
                      type: number
                    service:
                      type: string
                    serviceSubset:
                      type: string
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                type: array
              pathRegexRewrite:
                properties:
                  pattern:
                    type: string
                  substitution:
                    type: string
                type: object
                x-kubernetes-preserve-unknown-fields: true
              perTryTimeout:
                type: string
              redirect:
                properties:
                  host:
                    type: string
                  path:
                    type: string
                  port:
                    type: integer
                  prefixRewrite:
                    type: string
                  scheme:
                    type: string
                  status:
                    type: integer
                  stripQuery:
                    type: boolean
                type: object
                x-kubernetes-preserve-unknown-fields: true
              retryBackOff:
                properties:
                  baseInterval:
                    type: string
                  maxInterval:
                    type: string
                type: object
                x-kubernetes-preserve-unknown-fields: true
              retryOtherHosts:
                type: boolean
              withoutHeaders:
                items:
                  properties:
                    match:
                      type: string
                    name:
                      type: string
                    value:
                      type: string
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                type: array
            type: object
            x-kubernetes-preserve-unknown-fields: true
        required:
        - spec
        type: object
    served: true
    storage: true
{{- if include "consul.peeringCrds" . }}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
{{ include "consul.crdMetadata" (dict "root" $ "plural" "peeringacceptors") }}
spec:
  group: consul.hashicorp.com
  names:
    kind: PeeringAcceptor
    plural: peeringacceptors
    singular: peeringacceptor
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Synced")].status
      name: Synced
      type: string
    - jsonPath: .status.state
      name: State
      type: string
    - jsonPath: .status.lastSyncedTime
      name: Last Synced
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.conditions[?(@.type=="Synced")].reason
      name: Reason
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        properties:
          spec:
            properties:
              peer:
                properties:
                  secret:
                    properties:
                      backend:
                        type: string
                      key:
                        type: string
                      name:
                        type: string
                    type: object
                required:
                - secret
                type: object
            required:
            - peer
            type: object
          status:
            properties:
              conditions:
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      type: integer
                    reason:
                      type: string
                    status:
                      type: string
                    type:
                      type: string
                  type: object
                type: array
              lastSyncedTime:
                format: date-time
                type: string
              latestPeeringVersion:
                type: integer
              secret:
                properties:
                  backend:
                    type: string
                  key:
                    type: string
                  name:
                    type: string
                type: object
              state:
                type: string
              tokenDigest:
                type: string
            type: object
        type: object
        x-kubernetes-preserve-unknown-fields: true
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
{{ include "consul.crdMetadata" (dict "root" $ "plural" "peeringdialers") }}
spec:
  group: consul.hashicorp.com
  names:
    kind: PeeringDialer
    plural: peeringdialers
    singular: peeringdialer
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Synced")].status
      name: Synced
      type: string
    - jsonPath: .status.state
      name: State
      type: string
    - jsonPath: .status.lastSyncedTime
      name: Last Synced
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.conditions[?(@.type=="Synced")].reason
      name: Reason
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        properties:
          spec:
            properties:
              peer:
                properties:
                  secret:
                    properties:
                      backend:
                        type: string
                      key:
                        type: string
                      name:
                        type: string
                    type: object
                required:
                - secret
                type: object
            required:
            - peer
            type: object
          status:
            properties:
              conditions:
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      type: integer
                    reason:
                      type: string
                    status:
                      type: string
                    type:
                      type: string
                  type: object
                type: array
              lastSyncedTime:
                format: date-time
                type: string
              latestPeeringVersion:
                type: integer
              secret:
                properties:
                  backend:
                    type: string
                  key:
                    type: string
                  name:
                    type: string
                type: object
              state:
                type: string
              tokenDigest:
                type: string
            type: object
        type: object
        x-kubernetes-preserve-unknown-fields: true
    served: true
    storage: true
    subresources:
      status: {}
{{- end }}
{{- end }}
