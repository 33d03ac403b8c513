# A secondary datacenter with ACLs. It needs the Secret consul-federation. Set the two addresses.
global:
  name: consul
  datacenter: dc2
  gossipEncryption: {secretName: consul-federation, secretKey: gossipEncryptionKey}
  tls:
    enabled: true
    caCert: {secretName: consul-federation, secretKey: caCert}
    caKey: {secretName: consul-federation, secretKey: caKey}
  acls:
    manageSystemACLs: true
    replicationToken: {secretName: consul-federation, secretKey: replicationToken}
  federation:
    enabled: true
    primaryDatacenter: dc1
    # The primary's mesh gateway.
    primaryGateways: ["192.0.2.10:8443"]
    # This cluster's API server, as the primary's servers reach it.
    k8sAuthMethodHost: https://192.0.2.20:6443
server:
  replicas: 3
  # Lets the servers share a node. Remove this line in production.
  affinity: null
meshGateway:
  enabled: true
  replicas: 2
  service:
    type: NodePort
    nodePort: 31001
