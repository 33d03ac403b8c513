# One server, whose upgrades are not refused for the sake of running proxies.
global:
  name: consul
  upgradeChecks: {proxies: false}
server:
  replicas: 1
