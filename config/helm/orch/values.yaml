# All values with their defaults. The manual explains the chart: orch help kubernetes
#
# servers, workers, agents and proxies also take these:
#   settings            as in a settings file, for example {node_timeout: 30s}: orch help settings
#   env, volumeMounts   added to the container
#   volumes, podLabels, podAnnotations, nodeSelector, tolerations, affinity, priorityClassName
# So do snapshots and test, except for settings.

# Prefix of all names [default: the release's name, with -orch unless it contains that].
fullnameOverride: ""
clusterDomain: cluster.local

# Built by scripts/image. The tag defaults to the chart's appVersion; a digest replaces it.
image: { repository: orch, tag: "", digest: "", pullPolicy: IfNotPresent }
# Built by scripts/image --worker, with a shell: for workers, snapshots and helm test.
workerImage: { repository: orch-worker, tag: "", digest: "", pullPolicy: IfNotPresent }
imagePullSecrets: []

# A Secret with the keys bootstrap-secret, agent-secret and admin-token. Without it, helm install
# generates one. Required with Argo CD and helm template.
existingSecret: ""
# A Secret with the cluster's authority in ca.crt, for Prometheus and the ingress controller.
caSecret: ""

# Of all pods but agents. On OpenShift, set the three IDs to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65534
  runAsGroup: 65534
  fsGroup: 65534
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }

servers:
  replicas: 3
  # preferred or required: at most one server on a host; equally many in each zone.
  spread: { hosts: preferred, zones: preferred }
  # Kubernetes refuses to change these later. className null: the default class; "": none.
  storage: { size: 10Gi, className: null }
  resources:
    requests: { cpu: 100m, memory: 256Mi }
  # Of the API and the console.
  service: { type: ClusterIP, annotations: {} }

# The ZooKeeper endpoint, on port 2181: clear text, and protected only by the ACLs of znodes.
zookeeper:
  enabled: false
  # [default: PREFIX-zookeeper]
  serviceName: ""
  service: { type: ClusterIP, annotations: {} }

# Agents that run tasks as processes in their own pod.
workers:
  enabled: true
  # Without autoscaling.
  replicas: 5
  autoscaling: { enabled: true, minReplicas: 5, maxReplicas: 100, targetCPUUtilization: 70 }
  # How long a worker that stops waits for its tasks to finish or move.
  drainSeconds: 300
  disk: 10Gi
  # The limits are the capacity that a worker offers.
  resources:
    requests: { cpu: 250m, memory: 256Mi }
    limits: { cpu: 1, memory: 1Gi }

# A privileged agent on each host, which runs tasks in the host's Docker engine.
agents:
  enabled: false
  dockerSocket: /run/docker.sock
  # The engine's `data-root`.
  dockerRoot: /var/lib/docker
  # Of the host, for probes.
  healthPort: 7403
  resources:
    requests: { cpu: 50m, memory: 64Mi }

proxies:
  enabled: true
  # Without autoscaling.
  replicas: 3
  autoscaling: { enabled: true, minReplicas: 3, maxReplicas: 20, targetCPUUtilization: 70 }
  # How long requests in flight may continue when a proxy stops.
  drainSeconds: 20
  # TCP ports that jobs expose, besides 80 and 443.
  ports: []
  resources:
    requests: { cpu: 100m, memory: 64Mi }
  service: { type: ClusterIP, annotations: {} }

# For the API and the console.
ingress:
  enabled: false
  host: ""
  # nginx (ingress-nginx) or traefik.
  controller: nginx
  # [default: the controller's name]
  className: ""
  # Of cert-manager. Without it, create the Secret PREFIX-ingress-tls yourself.
  clusterIssuer: ""
  # From one address; 0: no limit.
  requestsPerSecond: 100
  annotations: {}

# Servers and workers accept the release's own pods, and these lists of NetworkPolicy peers.
networkPolicy:
  enabled: false
  # Port 7400: the ingress controller, Prometheus, Grafana, other clients.
  apiFrom: []
  # Port 7401: the hosts of agents, as ipBlock.
  rpcFrom: []
  zookeeperFrom: [{ podSelector: {} }]
  workersFrom: []

# For the Prometheus Operator. Needs caSecret.
serviceMonitor:
  enabled: false
  # A Secret whose key token has the permission read:metrics.
  tokenSecret: ""
  interval: 30s
  labels: {}

# A ConfigMap for Grafana's sidecar.
dashboards:
  enabled: false
  labels: { grafana_dashboard: "1" }

snapshots:
  enabled: false
  schedule: "0 * * * *"
  # Your PersistentVolumeClaim, which outlives the release.
  existingClaim: ""
  # How many are kept.
  keep: 336
  # A Secret whose key token has the permission read:snapshot [default: the admin token].
  tokenSecret: ""
  resources:
    requests: { cpu: 50m, memory: 64Mi }

test:
  # Image of the workflow's steps, if there are agents but no workers.
  stepImage: busybox:1.37
  resources:
    requests: { cpu: 10m, memory: 32Mi }
