job: db
image: "db:1"
replicas: 1
resources: { gpu: 0.5, gpu_model: [T4] }
ports: { http: 80 }
expose: { http: { host: db.example.org, share: db } }
---
job: shop
image: "shop:1"
depends_on: { db: { condition: started, restart: true } }
autoscale:
  min: 1
  max: 20
  cpu: 70%
  memory: 80%
  requests: 50/s
  latency: 200ms
  query: { expr: "sum(jobs_waiting)", per_replica: 10 }
  backlog: { topic: default/orders, per_replica: 100, subscription: mail }
  schedule: [{ cron: "0 8 * * mon-fri", for: 10h, min: 10, zone: UTC }]
  down: { stabilization: 5m, step: 100%, every: 15s }
  predict: true
publish_not_ready: true
fetch:
  - { url: "https://example.org/a.tgz", extract: true, to: app/, secret: password, cache: true }
  - url: https://example.org/b
    executable: true
    sha256: aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa
ports: { http: 80, admin: 81, tls: 82, dns: { container: 53, protocol: udp } }
healthcheck: { http: /, port: http, unhealthy_after: 1 }
placement: { avoid: { job: db, by: attr.zone }, max_per_node: 2 }
update: { max_unavailable: 25%, max_surge: 2 }
expose:
  http:
    host: shop.example.org
    path: /cart
    strip_prefix: true
    upstream: https
    insecure: true
    server_name: shop
    proxy_protocol: v2
    headers: { request: { X-Env: prod }, response: { Server: "" } }
    allow: [10.0.0.0/8]
    auth: { basic: { secret: password, realm: Shop } }
    rate_limit: 100/s
    max_body: 10Mi
    compress: true
    redirect_from: [www.shop.example.org]
    access_log: true
    acme: false
  admin: { host: admin.example.org, auth: { forward: "http://sso/verify", headers: [X-User] } }
  tls: { host: tls.example.org, mode: tls }
  dns: { mode: udp, port: 5353 }
---
job: pod
replicas: 1
tasks:
  main: { image: "a:1", scratch: ["work:/work"], healthcheck: { image: true } }
  side: { image: "b:1", scratch: ["work:/work:ro"], network_mode: "task:main" }
---
job: train
command: x
completions: 2
gang: true
---
job: mounts
image: "a:1"
replicas: 1
ports: [{ target: 80, published: "8000", host_ip: [127.0.0.1, 127.0.0.2] }]
update: { order: stop-first }
volumes: [{ type: volume, source: data, target: /data, volume: { subpath: a } }]
