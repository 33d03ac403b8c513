# With ACLs, a pod logs in with a ServiceAccount that is named like its service.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: counting
---
apiVersion: v1
kind: Pod
metadata:
  name: counting
  annotations:
    consul.hashicorp.com/connect-inject: 'true'
spec:
  serviceAccountName: counting
  containers:
    - name: counting
      image: busybox:1.35
      command: [sh, -c, 'echo hello from counting >/tmp/index.html; trap exit TERM; httpd -f -p 9001 -h /tmp & wait']
      ports:
        - containerPort: 9001
          name: http
