# Three servers on separate nodes, with TLS, ACLs, the CNI plugin and two pods for each gateway.
global:
  name: consul
  tls:
    enabled: true
  acls:
    manageSystemACLs: true
  gossipEncryption:
    autoGenerate: true
server:
  replicas: 3
connectInject:
  enabled: true
  cni:
    enabled: true
  apiGateway:
    managedGatewayClass:
      serviceType: ClusterIP
      deployment: {defaultInstances: 2, minInstances: 2, maxInstances: 2}
