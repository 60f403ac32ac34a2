# Five servers in at least three zones. Use it after values-production.yaml.
servers:
  replicas: 5
  spread: { hosts: required, zones: required }
  storage: { size: 200Gi }
  settings: { node_timeout: 30s, history_size: 20Gi }
  resources:
    requests: { cpu: 8, memory: 16Gi }
    limits: { memory: 16Gi }
workers:
  autoscaling: { minReplicas: 20 }
  drainSeconds: 900
  disk: 50Gi
  resources:
    requests: { cpu: 8, memory: 16Gi }
    limits: { cpu: 8, memory: 16Gi }
proxies:
  autoscaling: { minReplicas: 6 }
  resources:
    requests: { cpu: 2, memory: 1Gi }
    limits: { memory: 1Gi }
