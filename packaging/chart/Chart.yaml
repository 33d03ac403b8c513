apiVersion: v2
name: consul
description: Praetor servers, service mesh and catalog sync, configured with the values of HashiCorp's Consul chart
type: application
version: 0.4.0
appVersion: 0.4.0
kubeVersion: ">=1.28.0-0"
