# The primary datacenter, if it also runs in Kubernetes. It writes the Secret consul-federation for the secondary.
global:
  name: consul
  datacenter: dc1
  gossipEncryption:
    autoGenerate: true
  tls:
    enabled: true
  acls:
    manageSystemACLs: true
    createReplicationToken: true
  federation:
    enabled: true
    createFederationSecret: true
server:
  replicas: 3
  # Lets the servers share a node. Remove this line in production.
  affinity: null
meshGateway:
  enabled: true
  service:
    type: NodePort
    nodePort: 31001
