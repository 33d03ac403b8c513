# Three plain servers, a client agent and each kind of gateway.
global:
  name: consul
server:
  replicas: 3
  affinity: null
client:
  enabled: true
meshGateway:
  enabled: true
  replicas: 1
  service: {type: NodePort, nodePort: 31001}
ingressGateways:
  enabled: true
  defaults: {replicas: 1}
  gateways:
    - name: ingress-gateway
      service: {type: ClusterIP, ports: [{port: 5000}]}
terminatingGateways:
  enabled: true
  defaults: {replicas: 1}
  gateways:
    - name: terminating-gateway
# Many pods start at once, which leaves no CPU for containers without a request.
connectInject:
  sidecarProxy:
    resources: {requests: {cpu: 50m}}
