job: web
project: shop
image: "registry.example/web:1"
replicas: 2
labels: { team: a }
environment:
  HOST: { var: db/host }
  URL: { template: "pg://${{ var.db.host }}:${{ var.db.port }}/shop" }
config:
  /etc/app.yaml: { template: "size: ${{ var.app.size }}", on_change: SIGHUP }
  /etc/db.json: { var: db, on_change: none }
---
job: api
project: shop
image: "registry.example/api:1"
replicas: 2
environment: { K: { var: app/k1 } }
---
job: whole
project: shop
image: "registry.example/api:1"
replicas: 2
environment:
  N: { template: "${{ size(var) }} ${{ size(var.app) }}" }
  PICKED: { template: "${{ var.app[var.pick] }}" }
  OPTIONAL: { template: "${{ has(var.app.extra) ? var.app.extra : 'none' }}" }
---
job: web
project: lab
command: serve
replicas: 1
environment: { HOST: { var: db/host }, LIST: { template: "${{ var.app.list[1] }}" } }
---
job: agent
project: lab
command: watch
per: node
environment: { APP: { var: app } }
---
job: once
project: lab
command: work
environment: { HOST: { var: db/host } }
---
job: steps
project: lab
trigger: { variable: go }
steps: { one: { command: work, environment: { HOST: { var: db/host } } } }
---
job: plain
command: serve
replicas: 1
environment: { K: { var: app/k2 } }
