job: web
replicas: 2
command: [sleep, "100000"]
ports: { http: auto }
labels: { team: storefront }
environment: { VERSION: "1" }
resources: { cpu: 0.1, memory: 16Mi }
placement: { prefer: [{ "node.class == front": 50 }], spread: [attr.zone] }
restart: { attempts: 3, within: 5m, delay: 1s..30s }
---
job: careful
replicas: 3
command: [sleep, "100000"]
environment: { VERSION: "1" }
resources: { cpu: 0.1, memory: 16Mi }
update: { canary: 1, min_healthy: 100ms, deadline: 1h, auto_revert: true }
---
job: everywhere
per: node
command: [sleep, "100000"]
resources: { cpu: 0.1, memory: 16Mi }
---
job: once
command: [/bin/true]
resources: { cpu: 0.1, memory: 16Mi }
---
job: broken
command: [/bin/false]
restart: { attempts: 1, delay: 100ms }
resources: { cpu: 0.1, memory: 16Mi }
---
job: huge
replicas: 1
command: [sleep, "100000"]
resources: { cpu: 0.1, memory: 900Gi }
update: { deadline: 24h }
---
job: stopped
replicas: 1
command: [sleep, "100000"]
resources: { cpu: 0.1, memory: 16Mi }
