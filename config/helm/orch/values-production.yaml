# Three servers on three hosts. Needs cert-manager, ingress-nginx and the Prometheus Operator.
# Change the host and the namespaces. The Secrets and the claim: orch help kubernetes
existingSecret: orch
caSecret: orch-ca
servers:
  spread: { hosts: required }
  storage: { size: 50Gi }
  resources:
    requests: { cpu: 2, memory: 4Gi }
    limits: { memory: 4Gi }
workers:
  resources:
    requests: { cpu: 2, memory: 4Gi }
    limits: { cpu: 2, memory: 4Gi }
proxies:
  resources:
    requests: { cpu: 500m, memory: 512Mi }
    limits: { memory: 512Mi }
  service: { type: LoadBalancer, externalTrafficPolicy: Local }
ingress: { enabled: true, host: orch.example.com, clusterIssuer: letsencrypt }
networkPolicy:
  enabled: true
  apiFrom:
    - namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: ingress-nginx } }
    - namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: monitoring } }
serviceMonitor: { enabled: true, tokenSecret: orch-metrics }
dashboards: { enabled: true }
snapshots: { enabled: true, existingClaim: orch-snapshots }
