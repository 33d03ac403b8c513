# The bookshop. Its program comes from a ConfigMap:
#   kubectl apply -f app.yaml && kubectl create configmap -n bookshop bookshop --from-file=bookshop.py
apiVersion: v1
kind: Namespace
metadata:
  name: bookshop
  labels: {connect-inject: enabled}
---
# With ACLs, the annotation names the service that this account's pods run as.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: bookshop-frontpage
  namespace: bookshop
  annotations: {consul.hashicorp.com/service-name: frontpage}
---
apiVersion: v1
kind: Service
metadata: {name: frontpage, namespace: bookshop}
spec:
  selector: {app: frontpage}
  ports: [{name: http, port: 9080}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: frontpage-v1, namespace: bookshop}
spec:
  selector:
    matchLabels: {app: frontpage, version: v1}
  template:
    metadata:
      labels: {app: frontpage, version: v1}
    spec:
      serviceAccountName: bookshop-frontpage
      volumes: [{name: program, configMap: {name: bookshop}}]
      containers:
        - name: app
          image: python:3.15-slim
          command: [python3, /app/bookshop.py, frontpage]
          ports: [{name: http, containerPort: 9080}]
          readinessProbe: {httpGet: {path: /health, port: http}}
          volumeMounts: [{name: program, mountPath: /app}]
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: bookshop-details
  namespace: bookshop
  annotations: {consul.hashicorp.com/service-name: details}
---
apiVersion: v1
kind: Service
metadata: {name: details, namespace: bookshop}
spec:
  selector: {app: details}
  ports: [{name: http, port: 9080}, {name: http-status, port: 9090}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: details-v1, namespace: bookshop}
spec:
  selector:
    matchLabels: {app: details, version: v1}
  template:
    metadata:
      labels: {app: details, version: v1}
      annotations: {consul.hashicorp.com/connect-service-port: 'http,http-status'}
    spec:
      serviceAccountName: bookshop-details
      volumes: [{name: program, configMap: {name: bookshop}}]
      containers:
        - name: app
          image: python:3.15-slim
          command: [python3, /app/bookshop.py, details, --port, '9080', '9090']
          ports: [{name: http, containerPort: 9080}, {name: http-status, containerPort: 9090}]
          readinessProbe: {httpGet: {path: /health, port: http}}
          volumeMounts: [{name: program, mountPath: /app}]
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: bookshop-reviews
  namespace: bookshop
  annotations: {consul.hashicorp.com/service-name: reviews}
---
apiVersion: v1
kind: Service
metadata: {name: reviews, namespace: bookshop}
spec:
  selector: {app: reviews}
  ports: [{name: http, port: 9080}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: reviews-v1, namespace: bookshop}
spec:
  selector:
    matchLabels: {app: reviews, version: v1}
  template:
    metadata:
      labels: {app: reviews, version: v1}
    spec:
      serviceAccountName: bookshop-reviews
      volumes: [{name: program, configMap: {name: bookshop}}]
      containers:
        - name: app
          image: python:3.15-slim
          command: [python3, /app/bookshop.py, reviews, --version=v1]
          ports: [{name: http, containerPort: 9080}]
          readinessProbe: {httpGet: {path: /health, port: http}}
          volumeMounts: [{name: program, mountPath: /app}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: reviews-v2, namespace: bookshop}
spec:
  selector:
    matchLabels: {app: reviews, version: v2}
  template:
    metadata:
      labels: {app: reviews, version: v2}
    spec:
      serviceAccountName: bookshop-reviews
      volumes: [{name: program, configMap: {name: bookshop}}]
      containers:
        - name: app
          image: python:3.15-slim
          command: [python3, /app/bookshop.py, reviews, --version=v2]
          ports: [{name: http, containerPort: 9080}]
          readinessProbe: {httpGet: {path: /health, port: http}}
          volumeMounts: [{name: program, mountPath: /app}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: reviews-v3, namespace: bookshop}
spec:
  selector:
    matchLabels: {app: reviews, version: v3}
  template:
    metadata:
      labels: {app: reviews, version: v3}
    spec:
      serviceAccountName: bookshop-reviews
      volumes: [{name: program, configMap: {name: bookshop}}]
      containers:
        - name: app
          image: python:3.15-slim
          command: [python3, /app/bookshop.py, reviews, --version=v3]
          ports: [{name: http, containerPort: 9080}]
          readinessProbe: {httpGet: {path: /health, port: http}}
          volumeMounts: [{name: program, mountPath: /app}]
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: bookshop-ratings
  namespace: bookshop
  annotations: {consul.hashicorp.com/service-name: ratings}
---
apiVersion: v1
kind: Service
metadata: {name: ratings, namespace: bookshop}
spec:
  selector: {app: ratings}
  ports: [{name: http, port: 9080}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: ratings-v1, namespace: bookshop}
spec:
  selector:
    matchLabels: {app: ratings, version: v1}
  template:
    metadata:
      labels: {app: ratings, version: v1}
    spec:
      serviceAccountName: bookshop-ratings
      volumes: [{name: program, configMap: {name: bookshop}}]
      containers:
        - name: app
          image: python:3.15-slim
          command: [python3, /app/bookshop.py, ratings]
          ports: [{name: http, containerPort: 9080}]
          readinessProbe: {httpGet: {path: /health, port: http}}
          volumeMounts: [{name: program, mountPath: /app}]
