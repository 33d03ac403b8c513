# For a primary datacenter in Kubernetes. billing reaches api-v1, in the secondary, at localhost:9001.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: billing
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: billing
spec:
  selector:
    matchLabels:
      app: billing
  template:
    metadata:
      labels:
        app: billing
      annotations:
        consul.hashicorp.com/connect-inject: 'true'
        consul.hashicorp.com/connect-service-upstreams: 'api-v1:9001:dc2'
    spec:
      serviceAccountName: billing
      containers:
        - name: billing
          image: busybox:1.35
          command: [sh, -c, 'echo hello from billing >/tmp/index.html; trap exit TERM; httpd -f -p 127.0.0.1:8080 -h /tmp & wait']
          ports:
            - containerPort: 8080
