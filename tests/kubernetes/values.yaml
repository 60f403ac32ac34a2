# A release that fits on one node with two cores.
image: { repository: localhost/orch, tag: "1", pullPolicy: Never }
workerImage: { repository: localhost/orch-worker, tag: "1", pullPolicy: Never }
zookeeper: { enabled: true }
workers:
  autoscaling: { minReplicas: 1, maxReplicas: 3 }
proxies:
  autoscaling: { minReplicas: 1, maxReplicas: 2 }
# The suite starts the CronJob itself.
snapshots: { enabled: true, existingClaim: orch-snapshots, schedule: "0 0 29 2 *", keep: 1 }
