job: web
image: a
replicas: 0
default_working_dir: /srv
networks: { shop: { scope: cluster } }
endpoint_mode: vip
ports: { http: 80, admin: 81 }
metrics: { port: http, job: shop }
expose:
  http: { host: a.example, auth: { forward: "http://sso.bank.orch/verify" } }
  admin:
    host: a.example
    path: /admin
    strip_prefix: true
    prefix_redirects: true
    auth: { basic: { secret: admins, allow_preflight: true } }
---
job: load
steps: { it: { run: x } }
---
job: clean
steps: { it: { run: x } }
---
job: report
trigger: { event: completed, all_of: [load, clean] }
steps: { it: { run: x } }
