# Three servers that may share a node, and a client agent on each node.
global:
  name: consul
server:
  replicas: 3
  affinity: null
client:
  enabled: true
connectInject:
  enabled: false
