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
  # move: manual to stay in a drain, or auto to follow any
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
  attempts: 50                 # new placements before it gives up, or unlimited [unlimited]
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
