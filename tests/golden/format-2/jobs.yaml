job: db
image: "db:1"
replicas: 1
placement: { together: shop }
---
job: web
priority: 60
labels: { team: storefront }
depends_on: { db: { condition: healthy, required: false } }
replicas: 2
replicas_owner: autoscaler
image: nginx:1.27
pull_policy: always
registry: { username: me, password: { secret: hub } }
entrypoint: ["/entry.sh"]
command: [nginx]
args: ["-q"]
environment:
  MODE: production
  DB: { var: db/host, on_change: none }
  URL: { template: "${{ var.db.host }}:5432" }
  PW: { secret: password }
secrets:
  - password
  - { source: hub, target: /etc/tls.key, mode: "0400", uid: 1000, gid: 1000, on_change: SIGHUP }
identity: true
config:
  /etc/app.conf: "debug = true"
  /etc/key.pem: { secret: aGk=, encoding: base64, mode: "0400", uid: 1000, gid: 1000 }
  /etc/app.yaml: { template: "host: ${{ var.db.host }}", on_change: SIGHUP }
user: "0"
group_add: [mail]
working_dir: /
stop_signal: SIGQUIT
stop_grace_period: 20s
read_only: true
cap_add: [NET_BIND_SERVICE]
cap_drop: [MKNOD]
ulimits: { nofile: { soft: 1024, hard: 65536 } }
pids_limit: 1000
init: true
sysctls: { net.core.somaxconn: 1024 }
shm_size: 64m
hostname: web.example
pid: host
ipc: private
security_opt: ["no-new-privileges:true"]
runtime: runsc
logging: { driver: journald, options: { tag: web } }
networks:
  shop:
    aliases: [front]
    name: shop
    address: 10.5.0.7
    internal: true
    ipv6: true
    driver_opts: { mtu: "1450" }
    subnets: [{ subnet: 10.5.0.0/16, gateway: 10.5.0.1, ip_range: 10.5.1.0/24 }]
  outside: { external: proxy }
dns: [10.0.0.53]
dns_search: [shop.example]
dns_opt: ["ndots:1"]
extra_hosts: { db: 10.0.0.5 }
privileged: true
devices: ["/dev/a:/dev/b:r"]
legacy_environment: compose
ports:
  http: 80
  sql: 5432
  gossip: { container: 7946, protocol: udp }
  admin: "127.0.0.1:9000:9000"
metrics: { port: http, path: /m }
logs: { keep: 7d, size: 1Gi }
resources: { cpu: 0.5, memory: 256Mi, disk: 1Gi, gpu: 1 }
limits: { cpu: 2, memory: 1Gi }
cpu_shares: 512
cpuset: 0-2,5
volumes:
  - { type: volume, source: data, target: /data, volume: { nocopy: true, driver: local, driver_opts: { type: nfs } } }
  - { type: volume, source: shared, target: /shared, volume: { external: true } }
  - { type: volume, target: /work }
  - { type: bind, source: /srv/a, target: /a, read_only: true, bind: { create_host_path: true, propagation: rslave } }
tmpfs: ["/tmp:size=64m,mode=1777"]
healthcheck:
  - { http: /, port: http, start_period: 10s, start_interval: 1s }
  - { command: [/bin/check] }
readiness:
  - { grpc: shop.Cart, port: http }
  - { tcp: sql }
placement:
  require: ["attr.zone =~ a.*", "attr.os !~ win.*"]
  prefer: [{ "attr.disk == ssd": 50 }]
  spread: [attr.zone]
  max_per: { attr.rack: 2 }
  same: [attr.region]
  with: db
restart: { attempts: 4, within: 6m, delay: 2s..20s, condition: on-failure }
reschedule: { attempts: 40, within: 12h, delay: 4s..4m, factor: 1.15 }
disconnect: { replace_after: 1m, stop_after: 10m }
shutdown_delay: 3s
expose:
  http:
    host: [shop.example.org, "*.example.org"]
    path: [/cart, /pay]
    balance: least-requests
    sticky: true
    redirect_to_https: true
    priority: 3
    group: external
    timeout: 2m
    max_requests: 500
  sql: { port: auto, balance: source }
---
job: canary
image: "a:1"
replicas: 3
ports: { http: 80 }
expose: { http: { host: canary.example.org, port: 8081 } }
update: { canary: 1, traffic: 5%, promote: 10m }
---
job: host
image: "a:1"
per: node
network_mode: host
registry: { secret: hub }
legacy_environment: marathon
---
job: batch
command: work
completions: 2
parallelism: 1
retries: 3
timeout: 10m
depends_on: { db: started }
