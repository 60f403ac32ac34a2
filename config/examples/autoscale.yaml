# A service that follows its load, and has no replica while it is idle outside office hours.
job: web
image: nginx:1.27
ports: { http: 80 }
expose: { http: { host: web.example } }
resources: { cpu: 0.5 }
autoscale:
  min: 0
  max: 20
  cpu: 70%
  requests: 50/s
  schedule: [{ cron: "0 8 * * mon-fri", for: 10h, min: 2 }]
  down: { stabilization: 10m, step: 50% }
