# One server, one worker and one proxy, for a laptop.
servers:
  replicas: 1
  storage: { size: 2Gi }
zookeeper: { enabled: true }
workers:
  replicas: 1
  autoscaling: { enabled: false }
  drainSeconds: 10
proxies:
  replicas: 1
  autoscaling: { enabled: false }
