# Makes Envoy avoid the pods of a lost node before Kubernetes notices it. The built-in proxy does that by default.
# If you have a ProxyDefaults resource, add destinationDefaults to it.
apiVersion: consul.hashicorp.com/v1alpha1
kind: ProxyDefaults
metadata:
  name: global
spec:
  destinationDefaults:
    outlierDetection:
      # Failed connections, resets and timeouts count. 5xx responses do not.
      maxFailures: 0
      consecutiveLocalFailures: 2
      # The default of 10% ejects nothing if there are fewer than ten pods.
      maxEjectionPercent: 67
      # Longer than Kubernetes takes to detect a lost node.
      baseEjectionTime: 90s
    tcpKeepalive:
      time: 15s
      interval: 5s
      probes: 7
