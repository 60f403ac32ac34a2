# file: config/examples/autoscale.yaml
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
# file: config/examples/batch.yaml
# A batch job: runs once to completion. A job without `replicas` and `per` is a batch job.
#
#   orch run config/examples/batch.yaml && orch logs primes
job: primes
image: orch-hello:1
command:
  - sh
  - -c
  - |
    n=2; found=0
    while [ $found -lt 25 ]; do
      d=2; while [ $((d * d)) -le $n ] && [ $((n % d)) -ne 0 ]; do d=$((d + 1)); done
      if [ $((d * d)) -gt $n ]; then echo $n; found=$((found + 1)); fi
      n=$((n + 1))
    done
timeout: 5m                    # a run that takes longer is stopped
restart: { attempts: 2, delay: 1s }
resources: { cpu: 0.5, memory: 32Mi }
# file: config/examples/canary.yaml
# A canary deployment: one replica of a new version starts first, the others follow when it has been
# ready for ten seconds. Only replicas that pass the readiness check receive traffic; they leave the
# endpoints two seconds before their stop signal. Run it, change VERSION below, and run it again:
#
#   orch run config/examples/canary.yaml
job: careful
replicas: 3
image: orch-hello:1
environment: { VERSION: "1" }
command:
  - sh
  - -c
  - |
    echo "version $VERSION, replica $ORCH_INDEX" >/www/index.html
    sleep 2 && touch /www/ready &
    exec httpd -f -p "$PORT_HTTP" -h /www
ports: { http: 8080 }
resources: { cpu: 0.1, memory: 32Mi }
healthcheck: { tcp: http, interval: 2s }
readiness: { http: /ready, interval: 500ms, retries: 1 }
update: { canary: 1, promote: 10s, min_healthy: 1s, deadline: 1m }
shutdown_delay: 2s
stop_signal: SIGKILL           # no graceful shutdown needed
# file: config/examples/hello-process.yaml
# The service of hello.yaml for a node without a Docker engine: without an image, a task is a
# process on the host. Needs Debian's busybox-static.
#
#   orch run config/examples/hello-process.yaml
job: hello
replicas: 2
command:
  - /bin/busybox
  - sh
  - -c
  - |
    echo "hello from replica $ORCH_INDEX of $ORCH_JOB, a process on node $ORCH_NODE" >index.html
    echo "replica $ORCH_INDEX serves its page"
    exec /bin/busybox httpd -f -p "$PORT_HTTP" -h .
ports: { http: auto }          # chosen by the scheduler; the process gets it as PORT_HTTP
resources: { cpu: 0.1, memory: 32Mi }
healthcheck: { http: /, interval: 1s }
stop_signal: SIGKILL
# file: config/examples/hello.yaml
# A service with two replicas; each serves a page with its name. The image is a static busybox that
# scripts/quickstart builds on this machine:
#
#   orch run config/examples/hello.yaml
job: hello
replicas: 2
image: orch-hello:1
command:
  - sh
  - -c
  - |
    echo "hello from replica $ORCH_INDEX of $ORCH_JOB, a container on node $ORCH_NODE" >/www/index.html
    echo "replica $ORCH_INDEX serves its page"
    exec httpd -f -p "$PORT_HTTP" -h /www
ports: { http: 8080 }          # port in the container; each replica gets a host port
resources: { cpu: 0.1, memory: 32Mi }
healthcheck: { http: /, interval: 1s }
stop_signal: SIGKILL           # no graceful shutdown needed
# file: config/examples/multi-task.yaml
# A job with two tasks that run together on one node and share a volume: one writes a page, the
# other serves it. A replica is healthy when all its tasks are.
#
#   orch run config/examples/multi-task.yaml
job: clock
replicas: 1
tasks:
  writer:
    image: orch-hello:1
    command: ["sh", "-c", "while true; do date >/shared/index.html; sleep 1; done"]
    volumes: ["clock-page:/shared"]
    resources: { cpu: 0.05, memory: 16Mi }
    stop_signal: SIGKILL
  web:
    image: orch-hello:1
    command: httpd -f -p 8080 -h /shared
    ports: { http: 8080 }
    volumes: ["clock-page:/shared:ro"]
    read_only: true
    healthcheck: { http: /index.html, interval: 1s, start_period: 10s }
    resources: { cpu: 0.1, memory: 16Mi }
    stop_signal: SIGKILL
# file: config/examples/pipeline/deploy/site.yaml
# Builds, tests and deploys each commit. Push the directory above this one to a repository, then:
#
#   orch source put site --git URL --path deploy
#   orch runs status site-ci
#   orch port-forward site 8080:http       then open http://127.0.0.1:8080

job: site
replicas: 1
image: busybox:1.37
environment: { PAGE: "<h1>Not deployed yet</h1>" } # until the step `deploy` sets it
command: [sh, -c, 'mkdir -p /www; echo "$PAGE" >/www/index.html; exec httpd -f -p 8080 -h /www']
ports: { http: 8080 }
healthcheck: { http: / }
stop_signal: SIGKILL                     # it has nothing to finish
---
job: site-ci
trigger: { push: site }                  # runs take turns, in the order of their commits

steps:
  build:
    image: busybox:1.37
    checkout: true
    warm: true
    run: |
      sh build.sh ${{ trigger.commit }}
      echo "page=$(cat dist/index.html)" >> "$ORCH_OUTPUT"
    artifacts: dist
    outputs: [page]

  test:                                  # has the commit's files, and dist
    needs: build
    image: busybox:1.37
    checkout: true
    run: grep -q '<h1>..*</h1>' dist/index.html && grep -qF -f title.txt dist/index.html

  deploy:                                # ends when the new version is healthy
    needs: test
    job: site
    # A build that pushes an image would set: { image: "registry/site:${{ trigger.commit }}" }
    set: { environment: { PAGE: "${{ steps.build.page }}" } }
# file: config/examples/reference.yaml
# Every key of a job file, with its meaning and [its default]. Keys that Docker Compose also has
# keep its names. `orch plan FILE` lists all mistakes of a file at once, and what it would change.
#
# Durations: a number with ms, s, m, h or d (500ms, 1h30m). Sizes: with Ki, Mi, Gi, Ti or K, M, G, T
# (256Mi). Names: a-z, 0-9 and -, at most 63 characters. Separate several jobs in one file with ---.
# JSON and TOML files are valid too.

job: web                       # name; required
project: default               # tenant that owns the job [default]
priority: 50                   # 1 to 100; jobs with a higher one are placed first [50]
labels: { team: storefront }   # any keys and values; the job's only container has them too
# depends_on: { db: healthy }  # jobs that have to be started, healthy or completed before this one
                               # starts; a list: started. PROJECT/JOB for one of another project.
                               # Long form: { db: { condition: healthy, required: false,
                               # restart: true } }; restart: after each update of db

# --- job type ---------------------------------------------------------------------------------
replicas: 3                    # service: number of replicas to keep running
# replicas_owner: autoscaler   # another system sets replicas; orch run no longer changes them
# autoscale:                   # or the number follows the load; replicas is then optional
#   min: 2                     # 0: none while it is idle [1]
#   max: 20
#   cpu: 70%                   # also memory: 80%, requests: 50/s, latency: 200ms
#   query: { expr: 'sum(jobs_waiting)', per_replica: 10 }
#   backlog: { topic: shop/orders, per_replica: 100, subscription: mail }
#   schedule: [{ cron: "0 8 * * mon-fri", for: 10h, min: 10, zone: UTC }]
#   down: { stabilization: 5m, step: 100%, every: 15s }   # also up
#   predict: true              # start replicas ahead of a daily pattern [false]
# per: node                    # or system job: one replica on every node that fits
# Without replicas and per, it is a batch job, which can have:
# timeout: 10m                 # a run that takes longer is stopped [no limit]
# completions: 5               # number of runs that have to succeed [1]
# parallelism: 2               # maximum number of runs at the same time [all]
# gang: true                   # instead of parallelism: places all runs at once, or none [false]
# retries: 3                   # how often failed runs are rescheduled [0]
# retry_delay: 1m              # with a trigger: the delay before a retry, or a range

# --- task -------------------------------------------------------------------------------------
# The keys of a single task are set here, next to `job`. Several tasks go under `tasks:`, a map from
# name to task; they run together on one node.
image: nginx:1.27              # container image; without it, the task is a process on the host
pull_policy: missing           # missing, always or never [missing]
# registry: { username: me, password: { secret: hub } }
                               # for the image's registry; or { secret: NAME } with Docker's
                               # config.json [the node's credentials]
# entrypoint: ["/docker-entrypoint.sh"]          # [the image's]
command: ["nginx", "-g", "daemon off;"]          # a list, or a string that is split like in a shell
# args: ["-q"]                                   # appended to command
environment:                   # or a list of KEY=VALUE; variables such as ${A} are not filled in
  MODE: production
  # DB: { var: db/host }       # from a variable; or { template: "${{ var.db.host }}:5432" }
                               # on_change: restart or none [restart]
  # PW: { secret: db-password } # from a secret; or { template: "pw=${{ secret.db-password }}" }
# secrets:                     # files in /run/secrets, or for a process in $ORCH_SECRETS
#   - db-password
#   - { source: tls.key, target: /etc/tls.key, mode: "0400", uid: 1000, gid: 1000, on_change: SIGHUP }
                               # on_change: restart, none or a signal [restart]
# identity: true               # a token with the roles of this job, in $ORCH_TOKEN_FILE [false]
# env_file: app.env            # lines of KEY=VALUE; a path or a list. orch run reads the file and
                               # sends its values; environment wins. Long form of an entry:
                               # { path: app.env, required: false, format: raw }
# config:                      # files whose contents come with the job
#   /etc/app.conf: "debug = true"
#   /etc/key.pem: { secret: aGk=, encoding: base64, mode: "0400", uid: 1000, gid: 1000 }
                               # content or secret, which is never shown again; permissions [0444]
#   /etc/app.yaml: { template: "host: ${{ var.db.host }}", on_change: SIGHUP }
                               # or var; on_change: restart, none or a signal [restart]
# fetch:                       # files for its directory, $ORCH_SANDBOX: URLs, or this long form
#   - url: https://example.org/app.tgz   # or http://, or file:///PATH below a --volume-root
#     sha256: 9f86d081…        # a file with another digest is refused; the node caches this one
#     extract: true            # tar, zip, gz, bz2 or xz; or executable: true [false]
#     to: app/                 # path in that directory [the name in the URL]
#     secret: files-login      # with USER:PASSWORD or a bearer token
#     cache: true              # the file at this URL never changes [false]
# scratch: ["work:/work"]      # directories that the tasks of a replica share; also work:/work:ro
user: "0"                      # name, uid or uid:gid [the image's; for a process, the agent's]
group_add: [mail]              # further groups of the user
working_dir: /
default_working_dir: /tmp
stop_signal: SIGQUIT           # [the image's, or SIGTERM]
stop_grace_period: 10s         # time from the stop signal to SIGKILL [10s]
read_only: false               # true mounts the root file system read-only [false]
cap_add: [NET_BIND_SERVICE]    # Linux capabilities to add to the default set
cap_drop: [MKNOD]              # and to remove; ALL removes all
ulimits: { nofile: 65536 }     # limits of setrlimit; or { nofile: { soft: 1024, hard: 65536 } }
pids_limit: 1000               # maximum number of processes and threads [no limit]
init: false                    # true: an init process forwards signals and reaps orphans [false]
sysctls: { net.core.somaxconn: 1024 }            # kernel parameters
shm_size: 64m                  # size of /dev/shm [64m]
# hostname: web.example        # the container's host name [its ID]
# pid: host                    # the container sees the host's processes; needs --allow-privileged
# ipc: private                 # shared memory: private, shareable, none, host [the engine's]
# security_opt: ["no-new-privileges:true"]       # others need --allow-privileged
# runtime: runsc               # the engine's runtime [the engine's default]
# logging: { driver: journald, options: { tag: web } }   # where the engine writes the output
# network_mode: host           # bridge, host (the network of the node), task:NAME (that of another
                               # task) or none [bridge]
# networks: { shop: { scope: cluster, allow: [blog/web] } }   # spans hosts, encrypted; allow admits
                               # jobs of other projects
# networks: [shop]             # shared with other jobs of the project on the same node, where each
                               # answers to its own name; or { shop: { aliases: [db] } }, also with
                               # address: 10.5.0.7, internal: true (no way out), ipv6: true,
                               # driver_opts: {}, subnets: [10.5.0.0/16] or [{ subnet, gateway,
                               # ip_range }], name: NAME in the engine; or external: NAME of one
                               # that exists
# dns: [10.0.0.53]             # name servers [the agent, which knows all services]
# dns_search: [shop.example]   # domains in which names are searched
# dns_opt: ["ndots:1"]         # options of the resolver
extra_hosts: { db: 10.0.0.5 }  # lines of /etc/hosts; or a list of NAME:ADDRESS
# privileged: true             # full access to the host; needs an agent with --allow-privileged
# devices: [/dev/fuse]         # or "/dev/a:/dev/b:r", or { source, target, permissions }; needs
                               # --allow-privileged too

# Variables that orch sets in each task: ORCH_JOB, ORCH_PROJECT, ORCH_TASK, ORCH_INDEX (replica
# number), ORCH_ALLOC_ID, ORCH_NODE, ORCH_VERSION, ORCH_HOST (the node's address). For each port:
# PORT_<NAME> (to listen on) and HOST_PORT_<NAME> (on the host). PORT is PORT_<NAME> of the first.
# legacy_environment: marathon # also sets Marathon's variables (PORT0, PORTS, MESOS_TASK_ID);
                               # PORT and PORT_<NAME> are then host ports; compose: none of these
ports:                         # a map from name to port, or Compose's list
  http: 80                     # port in the container; the host port is chosen by the scheduler
  # https: "8443:443"          # fixed host port, port in the container
  # gossip: { container: 7946, protocol: udp }   # tcp or udp [tcp]; host: a fixed host port
  # admin: "127.0.0.1:9000:9000"                 # address of the node [the agent's --bind-address]
  # rtp: "8000-8005:8000-8005/udp"               # the ports rtp-8000 to rtp-8005
  # raw: auto                  # chosen by the scheduler, the same in the container and on the host

metrics: http                  # port with metrics of its own in Prometheus' text format; or
                               # { port: http, path: /metrics, job: web }, where job is the label
                               # that public alert rules select and group by [none]
logs: { keep: 7d, size: 1Gi }  # how long its output is kept, and how much of each task, compressed
                               # [the agent's --logs-keep and --logs-size]

resources:                     # reserved on the node
  cpu: 0.5                     # cores; idle ones can be used too [100m]
  memory: 256Mi                # also the limit, unless limits has one [64Mi, no limit]
  disk: 1Gi                    # written outside its volumes; also the limit [nothing, no limit]
  gpu: 0                       # number of GPUs, or a share of one: 0.25 [0]
  # gpu_model: [A100, H100]    # only GPUs of these models [any]
limits:                        # the most that the task may use
  cpu: 2                       # cores [no limit]
  memory: 1Gi                  # or unlimited; a task above it is killed and restarted
  # disk: unlimited            # resources.disk is only reserved
# Compose's keys have the same meaning: cpus, mem_limit, mem_reservation, and deploy: { resources:
# { limits: { cpus, memory, pids }, reservations: { cpus, memory } } }.
# cpu_shares: 512              # weight on a busy node [1024 for each reserved core]
# cpuset: 0-2,5                # the CPUs that it may use [all]

# A replica with a named volume runs where its data is. If that node is lost or full, or the data is
# gone, the replica waits, and `orch status` shows that.
volumes:
  - web-cache:/var/cache/nginx           # named volume on the node
  # - /srv/web/html:/usr/share/nginx/html:ro   # host path, read-only; must be below a --volume-root
  # Long form: { type: volume, source: data, target: /data, read_only: false, volume: { nocopy, subpath,
  # external, driver, driver_opts } }; without source, a new volume that is removed with the task; or { type:
  # bind, source: /srv/a, target: /a, bind: { create_host_path: true, file: false, propagation: rslave } }
  # Beside source: disposable: true for a cache, per_replica: true for a copy for each replica,
  # writers: many if services can share one, or exclusive if only one may write to it, and
  # move: auto to follow a drain
tmpfs: [/run, "/tmp:size=64m,mode=1777"]   # mounted in memory
  # In volumes: { type: tmpfs, target: /tmp, tmpfs: { size: 64m, mode: 1777, options: "uid=33" } }

healthcheck:                   # liveness: a task that fails it is restarted [no check]; or a list
                               # of checks, all of which must pass
  http: /                      # GET must return a status from 200 to 399
  port: http                   # port name, for http and grpc; or { number: 8081 } for one that is
                               # not under ports [the task's only TCP port]
  # host: shop.example.org     # the header Host [the address; if that is refused, the exposed name]
  # headers: { X-Forwarded-Proto: https }
  # tcp: http                  # or: this port must accept a connection
  # grpc: shop.Cart            # or: gRPC health check of this service, "" for the whole server
  # command: ["/bin/check"]    # or: runs in the task, must exit with 0
  # image: true                # or: the image's HEALTHCHECK, with its times as the defaults
  interval: 5s                 # from the end of one check to the start of the next [5s]
  timeout: 2s                  # a check that takes longer has failed [2s]
  retries: 3                   # consecutive failures until the task counts as failing [3]
  # unhealthy_after: 1         # until it gets no traffic; then retries may be unlimited [retries]
  successes: 1                 # consecutive successes until it counts as passing [1]
  start_period: 10s            # failures during this time after the start are ignored [0s]
  start_interval: 1s           # longest time between checks meanwhile, until one passes [interval]

readiness:                     # same keys; a replica that fails it receives no traffic, but is not
  http: /ready                 # restarted [ready when healthy]
  interval: 1s
  retries: 1

# --- placement --------------------------------------------------------------------------------
placement:
  # A constraint is SUBJECT OPERATOR VALUE. SUBJECT: node.name, node.class or attr.KEY. OPERATOR:
  # ==, !=, <, <=, >, >=, in, not in; compares numbers and versions as such. SUBJECT alone: exists.
  # =~ and !~ match the whole value with a regular expression.
  require: ["attr.os == linux", "attr.zone not in c, d"]                 # a node must meet all
  prefer: [{ "attr.disk == ssd": 50 }, { "node.class == batch": -20 }]   # weights from -100 to 100
  spread: [attr.zone]          # spread replicas evenly over its values
  max_per_node: 2              # maximum number of replicas on one node [no limit]
  # max_per: { attr.rack: 2 }  # the same for all nodes with one value of an attribute
  # same: [attr.zone]          # all replicas where the first one is, whatever its value
  # with: db                   # only on nodes where this job runs; or a list of jobs
  # avoid:                     # away from the replicas of a job: its name, this map, or a list
  #   job: reports
  #   by: attr.zone            # what their nodes differ in [node.name]
  # together: shop             # on one node with all jobs of the project that say the same

# --- policies ---------------------------------------------------------------------------------
restart:                       # when a task exits; or one of: no, always, on-failure:3 [batch
                               # jobs: no]
  attempts: 3                  # restarts on the node before the allocation fails [3]
  within: 5m                   # time window in which they are counted [5m]
  delay: 1s..30s               # doubles from the second restart on; the first has none [1s..30s]
  condition: any               # on-failure: a task that exits with code 0 is complete [any]

reschedule:                    # when restart attempts on the node are used up
  attempts: 50                 # new placements before it gives up, or unlimited [50]
  within: 24h                  # time window in which they are counted [24h]
  delay: 5s..5m                # before each, doubling [5s..5m]
  factor: 2                    # by how much the delay grows each time [2]

update:                        # when a new version replaces the old one
  strategy: rolling            # rolling; canary: some replicas first; blue-green: a full second set
                               # first [rolling]
  max_parallel: 1              # replicas that are replaced at the same time [1]
  min_healthy: 5s              # how long a new replica must be ready before it counts [0s; 1s for a
                               # job without any check]
  order: start-first           # start-first: the new replica is ready before the old one stops;
                               # stop-first: the old one has stopped before the new one starts
                               # [start-first; stop-first with a fixed host port, a named volume or
                               # per: node]
  # max_unavailable: 25%       # instead of order and max_parallel: replicas that may stop first,
  # max_surge: 2               # and those that may run beside the old ones [0, 0]
  deadline: 5m                 # the deployment fails after this time without progress [5m]
  auto_revert: true            # revert a failed deployment to the last healthy version [true]
  # canary: 1                  # number of canary replicas; implies strategy: canary
  # steps:                     # instead of promote and traffic: the steps before the promotion
  #   - traffic: 5%            # the canaries' share of the requests through proxies
  #   - check: 5m              # compare the new version with the old one for this time
  #   - pause: manual          # wait for an operator, or for a time
  # checks:                    # what each check requires, besides no restarts
  #   errors: 1%               # percentage points that the error rate may grow by
  #   latency: +20%            # how much the 95th percentile may grow
  #   query: sum(queued) < 100 # a PromQL comparison that has to hold at the end
  #   job: smoke-test          # a batch job or workflow that has to succeed
  # promote: manual            # when the other replicas follow: manual, auto, or after a time, for
                               # example 10m [manual for canary, auto for blue-green]
  # traffic: 5%                # canary: its part of the requests that pass through proxies, until it is
                               # promoted [as much as other replicas]
  # keep_old: 5m               # blue-green: how long the old version keeps running [5m]

disconnect:                    # when a node and the servers have no contact
  replace_after: 0s            # wait this long before replacing the replicas of a lost node [0s]
  stop_after: 10m              # the agent stops them after this time without a server [never]

shutdown_delay: 2s             # time from leaving the endpoints to the stop signal [2s]
publish_not_ready: false       # true: 0.JOB.PROJECT.orch resolves before the replica is ready [false]
# endpoint_mode: vip           # on cluster networks, its name is one address that stays [dnsrr]

# --- proxies ----------------------------------------------------------------------------------
expose:                        # how ports are reached through orch proxy; the keys are names of ports
  http:
    host: shop.example.org     # HTTP at ports 80 and 443; or a list; *.example.org: any name before
                               # the first dot [any host]
    path: /cart                # what the path begins with, in whole segments; or a list [/]
    # port: 5432               # a port of its own on all proxies, or auto: one from 10000 to 19999
                               # [auto for TCP, none for HTTP]
    # mode: http               # tcp, udp, or tls: by name, still encrypted [http with host or path]
    balance: round-robin       # least-requests: the replica with the fewest at the moment; source:
                               # always the same one for an address [round-robin]
    sticky: false              # true keeps a client at its replica, by a cookie [false]
    redirect_to_https: false   # true answers requests without TLS with a redirect [false]
    priority: 0                # of the project's routes that match, the highest wins [0]
    # group: external          # only proxies with this --proxy-group; or a list [those without one]
    # share: shop              # jobs of the project with the same name here share host, path and port
    timeout: 1m                # how long a replica may take until its response begins [1m]
    max_requests: 10000        # at a time on each proxy, which refuses more [10000]
    # strip_prefix: true       # replicas get /7 for /cart/7 [false]
    # prefix_redirects: true   # /cart redirects to /cart/, and Location gets /cart back [false]
    # upstream: https          # what replicas speak; or h2c [http]
    # insecure: true           # any certificate; or ca: PEM text, with server_name [the first host]
    # proxy_protocol: v2       # or v1: connections to replicas begin with a PROXY header
    # headers: { request: { X-Env: prod }, response: { Server: "" } }   # "" removes a header
    # allow: [10.0.0.0/8]      # addresses that may connect [all]
    # auth: { basic: { secret: admins, realm: Shop } }   # an htpasswd file; or users: [USER:HASH]
    # auth: { basic: { secret: admins, allow_preflight: true } }   # CORS preflights pass [false]
    # auth: { forward: "http://sso.default.orch/verify", headers: [X-User] }
    # rate_limit: 100/s        # for each client address; or /m, /h
    # max_body: 10Mi           # of a request [any]
    # buffer_requests: true    # replicas get a body whole, with its length [false]
    # keep_header_case: true   # header names keep their spelling over HTTP/1 [false]
    # reuse_connections: false # each request gets a new connection to its replica [true]
    # compress: true           # text, with gzip [false]
    # redirect_from: [www.shop.example.org]
    # access_log: true         # for orch logs --proxy [false]
    # acme: false              # orders no certificate for its host names [true]

# --- workflows --------------------------------------------------------------------------------
---
job: nightly
inputs:                        # what a run is given: orch runs start nightly -i tag=1.4
  tag:
    type: string               # string, number, boolean or json [string]
    default: latest            # [it is required]
    choices: [latest, "1.4"]   # the only values that it may have [any]

trigger:                       # what starts runs, beside people; or a list
  cron: "30 2 * * mon-fri"     # minute, hour, day of the month, month, weekday; or @daily
  zone: Europe/Berlin          # [UTC]
  # every: 2h                  # a period instead of cron, counted from `from` [midnight]
  # from: 2026-01-31T08:00:00Z # no run before this time
  # until: 2030-12-31          # no run after it
  # event: completed           # of job: load; or failed, deployed
  # all_of: [load, check]      # with event, instead of job: when each has completed again
  # variable: settings/size    # when it is written
  # push: shop                 # for each new commit that this source applies
  # paths: [src, go.mod]       # with push: only if it changes one of these files or directories
  # topic: shop/orders         # for each of its messages
  # webhook: true              # by programs: orch runs hook nightly
  splay: 5m                    # up to this much later, always the same for a job [0s]
  missed: one                  # runs for times at which no server was up: one, none, all [one]
  overlap: queue               # if an earlier run has not ended: queue, skip, cancel, allow [queue]
  pause_after: 5               # failed runs in a row that pause it [never]
  inputs: { tag: latest }      # expressions can read what started it: ${{ trigger.kind }}

concurrency: nightly           # runs of this group take turns; or { group, max } [none]
outputs:                       # for the step that starts this workflow [none]
  rows: ${{ steps.load.rows }}
budget:                        # what a run may spend [no limit]
  cost: 500                    # reserved resources at orch/prices, and cost= in $ORCH_USAGE
  tokens: 50000                # any other name in $ORCH_USAGE
  warn: [80%, 95%]             # an event and an alert at each [80%, 95%]
  else: approve                # at a limit: fail, or wait for a higher one [fail]

cleanup_timeout: 10m           # for steps that need ended, after a timeout or a cancel [5m]

steps:                         # a step has every key of a task, and these
  load:
    run: |                     # a script for /bin/sh -e, instead of command
      mkdir -p out
      echo "rows=7" >> $ORCH_OUTPUT
    outputs: { rows: number }  # what later steps read; or a list of names, for texts
    artifacts: [out/]          # files for the steps that need it
    cache: { for: 7d }         # use the result of an equal step up to this age; true: 30d [false]
    heartbeat: 5m              # longer without output or a touched $ORCH_HEARTBEAT, and it has failed
                               # [never]
    timeout: 1h                # longest time of one attempt [none]
    budget: { cost: 20 }       # for all its cells and attempts [no limit]
    estimate: { cost: 0.5 }    # of one attempt [the most of the last 5]
    retry:                     # or a number of attempts [none]
      attempts: 3              # [1]
      delay: 5s..5m            # before each, doubling [1s..5m]
      on: [exit, oom, timeout] # after these failures, also stall and start [all]
  check:
    needs: load                # steps that end before: one, a list, or how: { load: passed }
                               # (not skipped), succeeded, failed or ended [succeeded]
    when: steps.load.rows > 0  # it is skipped if this does not hold [true]
    matrix: { of: [a, b, c] }  # one cell for each combination of values
    max_parallel: 2            # cells at the same time [all]
    allow_failure: true        # its failure does not fail the run [false]
    concurrency:               # or only the name of the group
      group: database          # in the whole project
      max: 1                   # of its steps at the same time [1]
    run: echo ${{ matrix.of }}
  ask:
    needs: check
    gate: approve              # approve, signal, sleep or check
    from: [operator]           # roles or tokens, one of which has to [who may control the job]
    answers: { size: number }  # what the answer has beside yes [nothing]
    timeout: 24h               # [24h]
    else: fail                 # without an answer in time: fail, skip, continue [fail]
  tidy: { needs: { check: ended }, run: rm -rf out } # also after a timeout or a cancel
  probe:
    image: busybox:1.37
    run: nc -z cache 6379
    services:                  # tasks beside it; it starts when they are healthy [none]
      cache: { image: "redis:7", healthcheck: { command: [redis-cli, ping] } }
  prune:
    image: busybox:1.37
    checkout: false            # true: with the files of the run's commit [false]
    warm: true                 # in the container of an earlier step with the same settings [false]
    run: $ORCH_ASK keep "How many days?"
    questions:                 # what it may ask while it runs [nothing]
      keep:
        type: number           # [string]
        default: 30            # the answer after the timeout [none: $ORCH_ASK fails]
        timeout: 1h            # [24h]
  nap: { needs: ask, gate: sleep, for: 10s }
  again: { needs: nap, gate: check, until: steps.load.rows == 7, redo: load, every: 10s }
  ship:
    needs: again
    job: shop                  # starts a job of the project, and waits until it is done
    set: { image: "shop:${{ inputs.tag }}" } # or command, environment, replicas; inputs of a workflow
  # tell:                      # publishes a message; topic and body are required
  #   publish: { topic: news, body: { ok: true }, subject: news.shop, key: a, id: b, delay: 5m }

on_failure:
  # Gets a POST request with the run as JSON. The address can also be written here.
  webhook: { secret: chat-webhook }
  local: false # true: it may lead to the loopback address of a server
# file: config/examples/rollout.yaml
# A canary deployment with manual promotion. A new version starts as one canary beside the old
# replicas and waits:
#   orch run rollout.yaml          returns when the canary is ready, and shows what to do next
#   orch deploy promote rollout    replaces the others one by one
#   orch deploy abort rollout      reverts to the previous version
# If the new version fails, the job reverts automatically; `orch status rollout` shows why.

job: rollout
replicas: 3
image: orch-hello:1
command:
  - sh
  - -c
  - echo "version 1" >/www/index.html; exec httpd -f -p "$PORT_HTTP" -h /www
ports: { http: 8080 }
resources: { cpu: 0.1, memory: 16Mi }

healthcheck: { tcp: http, interval: 5s }         # on failure, the task is restarted
readiness: { http: /, interval: 1s }             # on failure, the replica receives no traffic
stop_signal: SIGKILL                             # no graceful shutdown needed
shutdown_delay: 2s                               # time for clients to stop using the replica

update:
  canary: 1
  promote: manual                                # or 10m: automatic after 10 minutes of being ready
  order: start-first
  max_parallel: 1
  min_healthy: 5s
  deadline: 5m
  auto_revert: true
# file: config/examples/system.yaml
# A system job: one replica on every node that fits, also on nodes that join later.
#
#   orch run config/examples/system.yaml && orch logs load
job: load
per: node
image: orch-hello:1
command: ["sh", "-c", "while true; do echo \"$ORCH_NODE $(cat /proc/loadavg)\"; sleep 10; done"]
placement:
  require: ["attr.os == linux"]
resources: { cpu: 0.05, memory: 16Mi }
stop_signal: SIGKILL
# file: config/examples/tutorial/notes.yaml
job: db
replicas: 1                          # makes the job a service
image: postgres:17
secrets: [{ source: db-password, on_change: none }]   # the file /run/secrets/db-password
environment: { POSTGRES_PASSWORD_FILE: /run/secrets/db-password }
config:
  /docker-entrypoint-initdb.d/notes.sql: "CREATE TABLE notes (id serial, note text);"
volumes: ["notes-data:/var/lib/postgresql/data"]
networks: [notes]                    # web reaches it as "db"; no port is published
readiness: { command: [pg_isready, -h, 127.0.0.1, -U, postgres], interval: 1s }
---
job: web
replicas: 2
image: notes:1
secrets: [db-password]
environment: { PGHOST: db, PGUSER: postgres }
networks: [notes]
placement: { with: db }              # that network exists within one node
depends_on: { db: healthy }
ports: { http: 8080 }
readiness: { http: /, interval: 1s }
expose: { http: { host: notes.localhost } }
# file: config/examples/workflows/health-release.yaml
# A release of a health platform: nothing reaches patients before it was tested and scanned, quality
# and medical safety have agreed, and there was time to object. It goes out one service after the
# other, is watched until it is healthy, and comes back by itself if it is not.
#
# Each of its eleven phases ends with a gate that repeats the phase until it passes. The budget
# limits what these loops can spend, and cached phases only run if their inputs have changed.
#
#   orch run --detach config/examples/workflows/health-release.yaml -i version=4.3.0
#   orch runs approve health-release.1 quality --answer ticket=HP-812
#   orch runs approve health-release.1 safety --answer replicas=2
#   orch runs ledger health-release.1 --verify       who did what, for the auditor
#   orch runs start health-release -i version=4.4.0  the next release
#
# The two services belong in files of their own once they run: `orch run` with this file brings back
# the versions that it names.

# --- what is released: the records of patients, and the portal that shows them ---

job: records
replicas: 1
image: registry.example.org/health/records:4.2.0
environment: { VERSION: 4.2.0 }
command: [sh, -c, 'mkdir -p /www; echo "$VERSION" >/www/version; exec httpd -f -p 8080 -h /www']
ports: { http: 8080 }
healthcheck: { http: /version, interval: 1s }
networks: [health]
stop_signal: SIGKILL
---
job: portal
replicas: 1
image: registry.example.org/health/portal:4.2.0
environment: { VERSION: 4.2.0 }
command: [sh, -c, 'mkdir -p /www; echo "$VERSION" >/www/version; exec httpd -f -p 8080 -h /www']
ports: { http: 8080 }
healthcheck: { http: /version, interval: 1s }
networks: [health]
placement: { with: records }
depends_on: { records: healthy }
stop_signal: SIGKILL
---
# --- how it is released ---

job: health-release
inputs:
  version: string                                # required
budget: { cost: 500, tokens: 50000, warn: [80%, 95%], else: approve }
on_failure: { webhook: "https://chat.example.org/hooks/releases" }

steps:
  # --- 1. intake: not cached, since the tickets come from outside ---

  intake:
    image: registry.example.org/tools/build:3
    run: |
      printf '%s\n' 'export records' 'withdraw consent' > tickets.txt
      echo "tickets=$(wc -l < tickets.txt)" >> "$ORCH_OUTPUT"
    outputs: { tickets: number }
    artifacts: tickets.txt

  accepted:
    needs: intake
    gate: check
    until: steps.intake.tickets > 0
    redo: intake
    every: 10s
    timeout: 30m

  # --- 2. requirements: cached while the tickets are the same ---

  requirements:
    needs: accepted
    image: registry.example.org/tools/build:3
    run: |
      sed 's/^/patients can /' tickets.txt > requirements.txt
      echo tokens=1200 >> "$ORCH_USAGE"
      echo "count=$(wc -l < requirements.txt)" >> "$ORCH_OUTPUT"
    outputs: { count: number }
    artifacts: requirements.txt
    cache: { for: 7d }

  specified:
    needs: requirements
    gate: check
    until: steps.requirements.count >= steps.intake.tickets
    redo: requirements
    every: 10s
    timeout: 30m

  # --- 3. risks ---

  risks:
    needs: specified
    image: registry.example.org/tools/build:3
    run: |
      sed 's/$/: mitigated by a second login/' requirements.txt > risks.txt
      echo tokens=2500 >> "$ORCH_USAGE"
      echo "open=$(grep -vc mitigated risks.txt)" >> "$ORCH_OUTPUT"
    outputs: { open: number }
    artifacts: risks.txt
    cache: { for: 7d }

  mitigated:
    needs: risks
    gate: check
    until: steps.risks.open == 0
    redo: risks
    every: 10s
    timeout: 30m

  # --- 4. design ---

  design:
    needs: specified
    image: registry.example.org/tools/build:3
    run: |
      sed 's/^/a page on which /' requirements.txt > design.txt
      echo tokens=4000 >> "$ORCH_USAGE"
      echo "covered=$(wc -l < design.txt)" >> "$ORCH_OUTPUT"
    outputs: { covered: number }
    artifacts: design.txt
    cache: { for: 7d }

  designed:
    needs: design
    gate: check
    until: steps.design.covered == steps.requirements.count
    redo: design
    every: 10s
    timeout: 30m

  # --- 5. documentation ---

  guide:
    needs: specified
    image: registry.example.org/tools/build:3
    run: |
      sed 's/^patients/You/' requirements.txt > guide.txt
      echo tokens=1800 >> "$ORCH_USAGE"
      echo "covered=$(wc -l < guide.txt)" >> "$ORCH_OUTPUT"
    outputs: { covered: number }
    artifacts: guide.txt
    cache: { for: 7d }

  documented:
    needs: guide
    gate: check
    until: steps.guide.covered == steps.requirements.count
    redo: guide
    every: 10s
    timeout: 30m

  # --- 6. build ---

  build:
    needs: [mitigated, designed]
    image: registry.example.org/tools/build:3
    run: |
      mkdir dist
      echo "records and portal, version "${{ inputs.version }} > dist/manifest.txt
      echo "digest=$(sha256sum dist/manifest.txt | cut -d ' ' -f 1)" >> "$ORCH_OUTPUT"
    outputs: [digest]
    artifacts: dist/
    cache: true

  built:
    needs: build
    gate: check
    until: size(steps.build.digest) == 64
    redo: build
    every: 10s
    timeout: 30m

  # --- 7. tests ---

  test:                                          # 6 cells
    needs: built
    image: registry.example.org/tools/build:3
    matrix:
      suite: [records, consent, audit-trail]
      database: [postgres-16, postgres-17]
    max_parallel: 3
    retry: { attempts: 1, on: [timeout] }        # a failed test is a result, a slow machine is not
    timeout: 20m
    run: |
      grep -q ${{ inputs.version }} dist/manifest.txt
      echo ${{ matrix.suite }} on ${{ matrix.database }}: passed | tee result.txt
      echo "result=$(sed 's/.*: //' result.txt)" >> "$ORCH_OUTPUT"
    outputs: [result]
    artifacts: result.txt
    cache: true

  tested:
    needs: test
    gate: check
    until: '!("failed" in steps.test.result)'
    redo: test
    every: 10s
    timeout: 1h

  # --- 8. security: not cached, since new findings appear in old code ---

  scan:
    needs: built
    image: registry.example.org/tools/scan:1
    run: |
      echo '{ "critical": 0 }' > scan.json
      echo "critical=$(grep -o '[0-9]*' scan.json)" >> "$ORCH_OUTPUT"
    outputs: { critical: number }
    artifacts: scan.json

  scanned:
    needs: scan
    gate: check
    until: steps.scan.critical == 0
    redo: scan
    every: 10s
    timeout: 5m
    else: continue                               # `findings` then fails the run

  # --- 9. evidence ---

  evidence:                                      # kept with the run
    needs: [built, mitigated, documented, tested, scanned]
    image: registry.example.org/tools/build:3
    run: |
      mkdir evidence
      cat test/*/result.txt > evidence/tests.txt
      cp risks.txt guide.txt scan.json dist/manifest.txt evidence
      sha256sum evidence/* | tee evidence.sha256
      echo "files=$(wc -l < evidence.sha256)" >> "$ORCH_OUTPUT"
    outputs: { files: number }
    artifacts: [evidence/, evidence.sha256]

  complete:
    needs: evidence
    gate: check
    until: steps.evidence.files == 5
    redo: evidence
    every: 10s
    timeout: 30m

  findings:                                      # fails the run, so that on_failure reports them
    needs: complete
    when: steps.scan.critical > 0
    image: registry.example.org/tools/scan:1
    run: |
      echo ${{ steps.scan.critical }} critical findings
      exit 1

  # --- 10. approval: two roles agree, each by its token, and there is a way back ---

  quality:
    needs: complete
    when: steps.scan.critical == 0
    gate: approve
    from: [quality]
    answers: [ticket]
    timeout: 72h

  safety:
    needs: complete
    when: steps.scan.critical == 0
    gate: approve
    from: [medical-safety]
    answers: { replicas: number }                # how many replicas of the portal are needed
    timeout: 72h

  objections:                                    # orch runs cancel health-release ends it here
    needs: { quality: passed, safety: passed }   # an approval that was skipped is not given
    gate: sleep
    for: 15m

  before:                                        # what to go back to
    needs: objections
    image: registry.example.org/tools/build:3
    networks: [health]
    placement: { with: records }
    run: echo "version=$(wget -qO- http://records:8080/version)" >> "$ORCH_OUTPUT"
    outputs: [version]

  revertible:
    needs: before
    gate: check
    until: steps.before.version != ""
    redo: before
    every: 10s
    timeout: 30m

  # --- 11. release: one service after the other ---

  records:
    needs: revertible
    job: records
    set:
      image: registry.example.org/health/records:${{ inputs.version }}
      environment: { VERSION: "${{ inputs.version }}", TICKET: "${{ steps.quality.ticket }}" }

  portal:
    needs: records
    job: portal
    set:
      image: registry.example.org/health/portal:${{ inputs.version }}
      replicas: ${{ steps.safety.replicas }}
      environment: { VERSION: "${{ inputs.version }}" }

  watch:
    needs: portal
    image: registry.example.org/tools/build:3
    networks: [health]
    placement: { with: records }
    run: |
      for service in records portal; do
        echo "$service=$(wget -qO- http://$service:8080/version)" >> "$ORCH_OUTPUT"
      done
    outputs: [records, portal]

  healthy:
    needs: watch
    gate: check
    until: steps.watch.records == inputs.version && steps.watch.portal == inputs.version
    redo: watch
    every: 10s
    timeout: 10m

  # --- the way back. A service that does not become healthy reverts by itself; this is for the
  # other one, for what only shows when both run, and after a cancel ---

  records-back:
    needs: { records: succeeded, healthy: ended }
    when: steps.healthy.status != "succeeded"
    job: records
    set:
      image: registry.example.org/health/records:${{ steps.before.version }}
      environment: { VERSION: "${{ steps.before.version }}" }

  portal-back:
    needs: { portal: succeeded, healthy: ended }
    when: steps.healthy.status != "succeeded"
    job: portal
    set:
      image: registry.example.org/health/portal:${{ steps.before.version }}
      environment: { VERSION: "${{ steps.before.version }}" }
# file: config/examples/workflows/sensors.yaml
# A dashboard for 500 sensors. Every five minutes, ten steps read 50 sensors each, the next one sums
# up what they have found, and the last one puts the page where a service shows it.
#
#   orch run config/examples/workflows/sensors.yaml
#   orch runs schedules                            when it runs next
#   orch runs start sensors -i limit=25            once more, now
#   orch port-forward sensor-page 8080:http        then open http://127.0.0.1:8080

job: sensor-page
replicas: 1
image: busybox:1.37
command: [httpd, -f, -p, "8080", -h, /www]
volumes: ["sensor-page:/www"]                    # a volume of the node, which `publish` writes to
ports: { http: 8080 }
healthcheck: { tcp: http }
stop_signal: SIGKILL
---
job: sensors
trigger:
  cron: "*/5 * * * *"
  overlap: skip                                  # old readings are not worth waiting for
  missed: none
inputs:
  limit: { type: number, default: 30 }           # warmer sensors are marked
timeout: 4m
budget: { cost: 1, requests: 2000, warn: [80%], else: fail }   # of one run, with its retries

steps:
  collect:
    image: busybox:1.37
    matrix: { hall: [a, b, c, d, e, f, g, h, i, j] }
    concurrency: { group: gateway, max: 4 }      # the gateway answers so many at a time
    estimate: { requests: 50 }
    retry: { attempts: 3, delay: 2s..20s }
    timeout: 1m
    # Replace the second line by the way to your sensors, for example
    #   value=$(wget -qO- "http://gateway.example.org/$hall/$sensor")
    run: |
      hall=${{ matrix.hall }}
      read_sensor() { awk -v seed="$1$(date +%s)" 'BEGIN { srand(seed); printf "%.1f", 18 + 15 * rand() }'; }
      for sensor in $(seq 1 50); do
        value=$(read_sensor "$sensor")
        echo "$hall-$sensor,$value" >> readings.csv
      done
      echo requests=50 >> "$ORCH_USAGE"
    artifacts: readings.csv

  sum-up:
    needs: collect
    image: busybox:1.37
    # The files of each cell of `collect` are in a directory of their own.
    run: |
      echo "summing up the readings of $ORCH_TRIGGER_DATE"
      cat collect/*/readings.csv | sort -t, -k2 -rn > all.csv
      awk -F, -v limit=${{ inputs.limit }} '
        { sum += $2; warm += ($2 > limit); rows = rows "<tr" ($2 > limit ? " class=warm" : "") "><td>" $1 "<td>" $2 }
        END {
          print "<!doctype html><title>Sensors</title><style>.warm { color: red }</style>" > "index.html"
          printf "<h1>%d sensors, %d above %s °C, mean %.1f °C</h1>\n", NR, warm, limit, sum / NR > "index.html"
          print "<table>" rows "</table>" > "index.html"
          printf "sensors=%d\nwarm=%d\n", NR, warm
        }' all.csv >> "$ORCH_OUTPUT"
    outputs: { sensors: number, warm: number }
    artifacts: [index.html, all.csv]
    cache: { for: 1h }                           # while the readings and the limit stay the same

  publish:
    needs: sum-up
    when: steps.sum-up.sensors > 0
    image: busybox:1.37
    volumes: ["sensor-page:/www"]
    placement: { with: sensor-page }             # the node with the volume
    run: cp index.html /www/new && mv /www/new /www/index.html
# file: config/examples/workflows/todo-app.yaml
# From an idea to a page that is served: make the page, test it, ship it, and check that it answers.
#
#   orch run config/examples/workflows/todo-app.yaml
#   orch runs start todo-app -i list="flowers, cake, call Ada"     ships the next idea
#   orch port-forward todo 8080:http                               then open http://127.0.0.1:8080

# The service that shows the page. The workflow below ships new versions of it.
job: todo
replicas: 1
image: busybox:1.37
environment: { PAGE: "<h1>Nothing to do yet</h1>" }
command: [sh, -c, 'mkdir -p /www; echo "$PAGE" >/www/index.html; exec httpd -f -p 8080 -h /www']
ports: { http: 8080 }
healthcheck: { http: / }
networks: [todo]                         # where the step `look` finds it by its name
stop_signal: SIGKILL                     # it has nothing to finish
---
job: todo-app
inputs:
  list: { type: string, default: "milk, bread, water the plants" }
budget: { cost: 5, else: fail }          # of one run, at the prices in orch/prices

steps:
  make:
    image: busybox:1.37
    # A value in ${{ }} reaches the script as a variable, so that it can't add commands.
    run: |
      items=$(printf %s ${{ inputs.list }} | sed 's/&/\&amp;/g; s/</\&lt;/g; s/, */<li><input type=checkbox> /g')
      echo "page=<h1>To do</h1><ul><li><input type=checkbox> $items</ul>" >> "$ORCH_OUTPUT"
    outputs: [page]                      # what later steps can read
    cache: true                          # the same list is not made or tested twice

  test:
    needs: make
    image: busybox:1.37
    run: echo ${{ steps.make.page }} | grep -q '<li>'
    cache: true

  ship:                                  # returns when the new version is healthy
    needs: test
    job: todo
    set: { environment: { PAGE: "${{ steps.make.page }}" } }

  look:
    needs: ship
    image: busybox:1.37
    networks: [todo]
    placement: { with: todo }            # networks are those of a node
    run: echo "page=$(wget -qO- http://todo:8080)" >> "$ORCH_OUTPUT"
    outputs: [page]

  answers:                               # until then, `look` runs again
    needs: look
    gate: check
    until: steps.look.page == steps.make.page
    redo: look
    every: 2s
    timeout: 1m
# file: src/manual/access.md
job: deploy
project: shop
image: shop/deploy:3
identity: true
command: [orch, run, /jobs/web.yaml]
# file: src/manual/autoscaling.md
job: web
image: nginx:1.27
resources: { cpu: 0.5 }
autoscale: { min: 2, max: 20, cpu: 70% }
# file: src/manual/cluster-networks.md
job: db
project: shop
replicas: 1
image: redis:7
networks: { shop: { scope: cluster } }
---
job: web
project: shop
replicas: 3
image: shop/web:7
environment: { REDIS: "db:6379" }
networks: { shop: { scope: cluster } }
# file: src/manual/configuration.md
job: web
replicas: 2
image: shop/web:7
environment:
  DB_HOST: { var: db/host }
  DB_URL: { template: "postgres://${{ var.db.host }}:${{ var.db.port }}/shop" }
config:
  /etc/app.conf: "debug = true"
  /etc/app.yaml:
    template: |
      host: ${{ var.db.host }}
    on_change: SIGHUP
  /etc/db.json: { var: db, on_change: none }
# file: src/manual/databases.md
job: db
project: shop
replicas: 1
image: postgres:17
secrets: [{ source: db-password, on_change: none }]
environment: { POSTGRES_PASSWORD_FILE: /run/secrets/db-password }
volumes: ["db-data:/var/lib/postgresql/data"]
networks: { shop: { scope: cluster } }
readiness: { command: [pg_isready, -h, 127.0.0.1, -U, postgres] }
resources: { memory: 1Gi }
stop_grace_period: 1m
# file: src/manual/job-file.md
job: api
replicas: 2
command: [app/bin/api]
fetch:
  - url: https://files.example.org/api-7.tar.gz
    sha256: 9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08
    extract: true
    to: app/
  - https://files.example.org/settings.json
# file: src/manual/jobs.md
job: web
replicas: 3                                    # without it, this is a batch job
image: nginx:1.27
ports: { http: 80 }                            # port in the container
environment: { MODE: production }
resources: { cpu: 0.5, memory: 256Mi }
healthcheck: { http: / }
# file: src/manual/jobs.md
job: resize
image: shop/resize:7
command: ["sh", "-c", "resize --part $ORCH_INDEX --of 10"]
completions: 10
parallelism: 4
retries: 2
timeout: 30m
# file: src/manual/jobs.md
job: clock
replicas: 1
tasks:
  writer:
    image: busybox:1.36
    command: ["sh", "-c", "while true; do date >/shared/index.html; sleep 1; done"]
    scratch: ["page:/shared"]
  web:
    image: nginx:1.27
    ports: { http: 80 }
    scratch: ["page:/usr/share/nginx/html:ro"]
    healthcheck: { http: /, start_period: 10s }
# file: src/manual/jobs.md
job: node-exporter
per: node
command: [/usr/local/bin/node_exporter, "--web.listen-address=:9100"]
user: nobody
ports: { metrics: "9100:9100" }
# file: src/manual/load-balancer.md
job: shop
replicas: 3
image: shop/web:7
ports: { http: 8080 }
readiness: { http: /ready, port: http }
expose:
  http: { host: shop.example.org }
# file: src/manual/monitoring.md
job: web
image: shop/web:7
replicas: 2
ports: { http: 8080 }
metrics: http                  # or: { port: http, path: /metrics }
# file: src/manual/networking.md
job: web
project: shop
replicas: 2
image: shop/web:7
ports: { http: "8080:80" }
# file: src/manual/networking.md
job: cache
replicas: 1
image: redis:7
networks: [shop]
---
job: shop
replicas: 1
image: shop/web:7
environment: { REDIS: "cache:6379" }
networks: [shop]
placement: { with: cache }
# file: src/manual/scheduled-jobs.md
job: nightly
image: alpine:3
command: [sh, -c, 'echo "report for $ORCH_TRIGGER_DATE"']
trigger: { cron: "30 2 * * mon-fri", zone: Europe/Berlin }
# file: src/manual/scheduling.md
job: embed
replicas: 4
image: shop/embed:3
resources: { gpu: 0.25, gpu_model: [A100, H100] }
# file: src/manual/scheduling.md
job: standby
replicas: 1
image: postgres:17
placement:
  avoid: [reports, { job: primary, by: attr.zone }]
# file: src/manual/scheduling.md
job: train
completions: 8
gang: true
image: shop/train:5
resources: { gpu: 4 }
# file: src/manual/secrets.md
job: web
replicas: 2
image: shop/web:7
secrets:
  - db-password
  - { source: tls.key, target: /etc/web/key.pem, mode: "0400", uid: 1000, on_change: SIGHUP }
environment:
  PW: { secret: db-password }
registry: { username: shop, password: { secret: registry-password } }
# file: src/manual/secrets.md
job: api
replicas: 2
image: shop/api:7
environment:
  DATABASE_URL: { template: "postgres://shop:${{ urlencode(secret.db-password) }}@db/shop" }
  DSN: { template: "host=db user=shop password=${{ secret.db-password }}" }
# file: src/manual/sources.md
job: shop-ci
project: shop
trigger: { push: shop }
steps:
  test: { image: "golang:1.25", checkout: true, run: go test ./... }
  build:
    needs: test
    image: builder:3
    checkout: true
    run: ./build-and-push registry.example.com/shop:${{ trigger.commit }}
  deploy:
    needs: build
    job: web
    set: { image: "registry.example.com/shop:${{ trigger.commit }}" }
# file: src/manual/start.md
job: hello
replicas: 2
image: busybox:1.36
command:
  - sh
  - -c
  - |
    mkdir -p /www
    echo "hello from replica $ORCH_INDEX of hello, a container on node $ORCH_NODE" >/www/index.html
    exec httpd -f -p "$PORT_HTTP" -h /www
ports: { http: 8080 }
healthcheck: { http: /, interval: 1s }
stop_signal: SIGKILL
# file: src/manual/topics.md
job: invoice
inputs: { order: number }
trigger:
  topic: shop/orders
  inputs: { order: "${{ trigger.body.id }}" }
steps:
  write: { image: "billing:3", run: "invoice ${{ inputs.order }}" }
  announce:
    needs: write
    publish: { topic: invoices, body: { order: "${{ inputs.order }}" } }
# file: src/manual/topics.md
job: mailer
image: mailer:2
identity: true
autoscale:
  min: 0
  max: 20
  backlog: { topic: shop/orders, per_replica: 100, subscription: mail }
# file: src/manual/tutorial.md
job: db
replicas: 1                          # makes the job a service
image: postgres:17
secrets: [{ source: db-password, on_change: none }]   # the file /run/secrets/db-password
environment: { POSTGRES_PASSWORD_FILE: /run/secrets/db-password }
config:
  /docker-entrypoint-initdb.d/notes.sql: "CREATE TABLE notes (id serial, note text);"
volumes: ["notes-data:/var/lib/postgresql/data"]
networks: [notes]                    # web reaches it as "db"; no port is published
readiness: { command: [pg_isready, -h, 127.0.0.1, -U, postgres], interval: 1s }
---
job: web
replicas: 2
image: notes:1
secrets: [db-password]
environment: { PGHOST: db, PGUSER: postgres }
networks: [notes]
placement: { with: db }              # that network exists within one node
depends_on: { db: healthy }
ports: { http: 8080 }
readiness: { http: /, interval: 1s }
expose: { http: { host: notes.localhost } }
# file: src/manual/workflows.md
job: release
inputs: { tag: { default: latest } }
steps:
  build:
    image: alpine:3
    run: |
      echo ${{ inputs.tag }} > version.txt
      echo "bytes=$(wc -c < version.txt)" >> $ORCH_OUTPUT
    outputs: [bytes]
    artifacts: [version.txt]
  test:
    needs: build
    matrix: { os: [debian, alpine] }
    image: "${{ matrix.os }}"
    run: test -s version.txt
    retry: 3
  review: { needs: test, gate: approve }
  ship: { needs: review, image: "alpine:3", run: "echo ${{ steps.build.bytes }}" }
# file: src/manual/workflows.md
job: count
inputs: { table: string }
outputs: { rows: "${{ steps.query.rows }}" }
steps:
  query: { run: "./count ${{ inputs.table }} >> $ORCH_OUTPUT", outputs: { rows: number } }
---
job: audit
steps:
  each: { job: count, matrix: { t: [users, orders] }, set: { table: "${{ matrix.t }}" }, retry: 2 }
  show: { needs: each, run: "echo ${{ steps.each.rows }}" }
# file: src/manual/workflows.md
job: check
steps:
  test:
    image: postgres:17
    run: psql -h db -U postgres -c 'select 1'
    services:
      db:
        image: postgres:17
        environment: { POSTGRES_HOST_AUTH_METHOD: trust }
        healthcheck: { command: [pg_isready, -h, localhost], interval: 1s, start_period: 1m }
# file: src/manual/workflows.md
job: tidy
steps:
  prune:
    image: alpine:3
    questions: { keep: { type: number, default: 30, timeout: 1h } }
    run: days=$("$ORCH_ASK" keep "How many days should stay?")
# file: src/manual/workflows.md
job: convert
steps:
  each:
    matrix: { page: "${{ 500 }}" }
    max_parallel: 4
    image: converter:2
    warm: true
    run: convert-page ${{ matrix.page }}
# file: src/manual/workflows.md
job: report
steps:
  export: { image: "alpine:3", run: seq 100 > orders.csv, artifacts: orders.csv }
  count:
    needs: export
    image: alpine:3
    run: wc -l orders.csv > total
    artifacts: total
    cache: { for: 7d }
# file: src/manual/workflows.md
job: summarize
budget: { cost: 500, tokens: 50000, else: approve }
steps:
  ask:
    image: alpine:3
    matrix: { part: [a, b, c] }
    estimate: { tokens: 2000 }
    run: echo "tokens=1200" >> $ORCH_USAGE
