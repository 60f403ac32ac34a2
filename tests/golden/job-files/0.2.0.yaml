# file: config/examples/batch.yaml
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
# file: config/examples/reference.yaml
job: web                       # name; required
project: default               # tenant that owns the job [default]
priority: 50                   # 1 to 100; jobs with a higher one are placed first [50]
labels: { team: storefront }   # any keys and values; the job's only container has them too
                               # starts; a list: started. PROJECT/JOB for one of another project.
                               # Long form: { db: { condition: healthy, required: false } }
replicas: 3                    # service: number of replicas to keep running
image: nginx:1.27              # container image; without it, the task is a process on the host
pull_policy: missing           # missing, always or never [missing]
                               # for the image's registry; or { secret: NAME } with Docker's
                               # config.json [the node's credentials]
command: ["nginx", "-g", "daemon off;"]          # a list, or a string that is split like in a shell
environment:                   # or a list of KEY=VALUE; variables such as ${A} are not filled in
  MODE: production
  # DB: { var: db/host }       # from a variable; or { template: "${{ var.db.host }}:5432" }
                               # on_change: restart or none [restart]
  # PW: { secret: db-password } # from a secret
                               # on_change: restart, none or a signal [restart]
                               # sends its values; environment wins. Long form of an entry:
                               # { path: app.env, required: false, format: raw }
                               # content or secret, which is never shown again; permissions [0444]
                               # or var; on_change: restart, none or a signal [restart]
user: "0"                      # name, uid or uid:gid [the image's; for a process, the agent's]
group_add: [mail]              # further groups of the user
working_dir: /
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
                               # answers to its own name; or { shop: { aliases: [db] } }, also with
                               # address: 10.5.0.7, internal: true (no way out), ipv6: true,
                               # driver_opts: {}, subnets: [10.5.0.0/16] or [{ subnet, gateway,
                               # ip_range }], name: NAME in the engine; or external: NAME of one
                               # that exists
extra_hosts: { db: 10.0.0.5 }  # lines of /etc/hosts; or a list of NAME:ADDRESS
                               # --allow-privileged too
                               # PORT and PORT_<NAME> are then host ports; compose: none of these
ports:                         # a map from name to port, or Compose's list
  http: 80                     # port in the container; the host port is chosen by the scheduler
  # https: "8443:443"          # fixed host port, port in the container
  # gossip: { container: 7946, protocol: udp }   # tcp or udp [tcp]; host: a fixed host port
  # admin: "127.0.0.1:9000:9000"                 # address of the node [the agent's --bind-address]
  # rtp: "8000-8005:8000-8005/udp"               # the ports rtp-8000 to rtp-8005
  # raw: auto                  # chosen by the scheduler, the same in the container and on the host
metrics: http                  # port with metrics of its own in Prometheus' text format; or
                               # { port: http, path: /metrics } [none]
logs: { keep: 7d, size: 1Gi }  # how long its output is kept, and how much of each task, compressed
                               # [the agent's --logs-keep and --logs-size]
resources:                     # reserved on the node
  cpu: 0.5                     # cores; idle ones can be used too [100m]
  memory: 256Mi                # also the limit, unless limits has one [64Mi, no limit]
  disk: 1Gi                    # written outside its volumes; also the limit [nothing, no limit]
  gpu: 0                       # number of GPUs [0]
limits:                        # the most that the task may use
  cpu: 2                       # cores [no limit]
  memory: 1Gi                  # or unlimited; a task above it is killed and restarted
volumes:
  - web-cache:/var/cache/nginx           # named volume on the node
  # - /srv/web/html:/usr/share/nginx/html:ro   # host path, read-only; must be below a --volume-root
  # Long form: { type: volume, source: data, target: /data, read_only: false, volume: { nocopy,
  # external, driver, driver_opts } }; without source, a new volume that is removed with the task; or { type:
  # bind, source: /srv/a, target: /a, bind: { create_host_path: true, propagation: rslave } }
tmpfs: [/run, "/tmp:size=64m,mode=1777"]   # mounted in memory
  # In volumes: { type: tmpfs, target: /tmp, tmpfs: { size: 64m, mode: 1777, options: "uid=33" } }
healthcheck:                   # liveness: a task that fails it is restarted [no check]; or a list
                               # of checks, all of which must pass
  http: /                      # GET must return a status from 200 to 399
  port: http                   # port name, for http and grpc [the task's only TCP port]
  # tcp: http                  # or: this port must accept a connection
  # grpc: shop.Cart            # or: gRPC health check of this service, "" for the whole server
  # command: ["/bin/check"]    # or: runs in the task, must exit with 0
  interval: 5s                 # from the end of one check to the start of the next [5s]
  timeout: 2s                  # a check that takes longer has failed [2s]
  retries: 3                   # consecutive failures until the task counts as failing [3]
  successes: 1                 # consecutive successes until it counts as passing [1]
  start_period: 10s            # failures during this time after the start are ignored [0s]
  start_interval: 1s           # longest time between checks meanwhile, until one passes [interval]
readiness:                     # same keys; a replica that fails it receives no traffic, but is not
  http: /ready                 # restarted [ready when healthy]
  interval: 1s
  retries: 1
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
  # together: shop             # on one node with all jobs of the project that say the same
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
  deadline: 5m                 # the deployment fails after this time without progress [5m]
  auto_revert: true            # revert a failed deployment to the last healthy version [true]
  # canary: 1                  # number of canary replicas; implies strategy: canary
  # promote: manual            # when the other replicas follow: manual, auto, or after a time, for
                               # example 10m [manual for canary, auto for blue-green]
  # traffic: 5%                # canary: its part of the requests that pass through proxies, until it is
                               # promoted [as much as other replicas]
  # keep_old: 5m               # blue-green: how long the old version keeps running [5m]
disconnect:                    # when a node and the servers have no contact
  replace_after: 0s            # wait this long before replacing the replicas of a lost node [0s]
  stop_after: 10m              # the agent stops them after this time without a server [never]
shutdown_delay: 2s             # time from leaving the endpoints to the stop signal [2s]
expose:                        # how ports are reached through orch proxy; the keys are names of ports
  http:
    host: shop.example.org     # HTTP at ports 80 and 443; or a list; *.example.org: any name before
                               # the first dot [any host]
    path: /cart                # what the path begins with, in whole segments; or a list [/]
    # port: 5432               # a port of its own on all proxies, or auto: one from 10000 to 19999
                               # [auto for TCP, none for HTTP]
    # mode: http               # or tcp [http with host or path]
    balance: round-robin       # least-requests: the replica with the fewest at the moment; source:
                               # always the same one for an address [round-robin]
    sticky: false              # true keeps a client at its replica, by a cookie [false]
    redirect_to_https: false   # true answers requests without TLS with a redirect [false]
    priority: 0                # services with a higher one come first, then longer paths [0]
    # group: external          # only proxies with this --proxy-group; or a list [those without one]
    timeout: 1m                # how long a replica may take until its response begins [1m]
    max_requests: 10000        # at a time on each proxy, which refuses more [10000]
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
  # every: 2h                  # a period instead of cron; from: 2026-01-31T08:00:00Z is the first time
                               # [midnight UTC]
  # event: completed           # of job: load; or failed, deployed
  # variable: settings/size    # when it is written
  # webhook: true              # by programs: orch runs hook nightly
  splay: 5m                    # up to this much later, always the same for a job [0s]
  missed: one                  # runs for times at which no server was up: one, none, all [one]
  overlap: queue               # if an earlier run has not ended: queue, skip, cancel, allow [queue]
  inputs: { tag: latest }      # expressions can read what started it: ${{ trigger.kind }}
steps:                         # a step has every key of a task, and these
  load:
    run: |                     # a script for /bin/sh -e, instead of command
      mkdir -p out
      echo "rows=7" >> $ORCH_OUTPUT
    outputs: { rows: number }  # what later steps read; or a list of names, for texts
    artifacts: [out/]          # files for the steps that need it
    heartbeat: 5m              # longer without output or a touched $ORCH_HEARTBEAT, and it has failed
                               # [never]
    timeout: 1h                # longest time of one attempt [none]
    retry:                     # or a number of attempts [none]
      attempts: 3              # [1]
      delay: 5s..5m            # before each, doubling [1s..5m]
      on: [exit, oom, timeout] # after these failures, also stall and start [all]
  check:
    needs: load                # steps that end before: one, a list, or how: { load: ended }
    when: steps.load.rows > 0  # it is skipped if this does not hold [true]
    matrix: { of: [a, b, c] }  # one cell for each combination of values
    max_parallel: 2            # cells at the same time [all]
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
    else: fail                 # without a yes in time: fail, skip, continue [fail]
  nap: { needs: ask, gate: sleep, for: 10s }
  again: { needs: nap, gate: check, until: steps.load.rows == 7, redo: load, every: 10s }
  ship:
    needs: again
    job: shop                  # starts a job of the project, and waits until it is done
    set: { image: "shop:${{ inputs.tag }}" } # or command, environment, replicas; inputs of a workflow
on_failure:
  webhook: https://chat.example.org/hook # gets a POST request with the run as JSON
# file: config/examples/rollout.yaml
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
job: load
per: node
image: orch-hello:1
command: ["sh", "-c", "while true; do echo \"$ORCH_NODE $(cat /proc/loadavg)\"; sleep 10; done"]
placement:
  require: ["attr.os == linux"]
resources: { cpu: 0.05, memory: 16Mi }
stop_signal: SIGKILL
# file: config/examples/workflows/health-release.yaml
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
job: health-release
inputs:
  version: string                                # required
on_failure: { webhook: "https://chat.example.org/hooks/releases" }
steps:
  build:
    image: registry.example.org/tools/build:3
    run: |
      mkdir dist
      echo "records and portal, version "${{ inputs.version }} > dist/manifest.txt
      echo "digest=$(sha256sum dist/manifest.txt | cut -d ' ' -f 1)" >> "$ORCH_OUTPUT"
    outputs: [digest]
    artifacts: dist/
  test:                                          # 6 cells
    needs: build
    image: registry.example.org/tools/build:3
    matrix:
      suite: [records, consent, audit-trail]
      database: [postgres-16, postgres-17]
    max_parallel: 3
    retry: { attempts: 1, on: [timeout, stall] } # a failed test is a result, a slow machine is not
    timeout: 20m
    run: |
      grep -q ${{ inputs.version }} dist/manifest.txt
      echo ${{ matrix.suite }} on ${{ matrix.database }}: passed | tee result.txt
    artifacts: result.txt
  scan:
    needs: build
    image: registry.example.org/tools/scan:1
    run: |
      echo '{ "critical": 0 }' > scan.json
      echo "critical=$(grep -o '[0-9]*' scan.json)" >> "$ORCH_OUTPUT"
    outputs: { critical: number }
    artifacts: scan.json
  evidence:                                      # kept with the run
    needs: [build, test, scan]
    image: registry.example.org/tools/build:3
    run: |
      mkdir evidence
      cat test/*/result.txt > evidence/tests.txt
      cp scan.json dist/manifest.txt evidence
      sha256sum evidence/* | tee evidence.sha256
    artifacts: [evidence/, evidence.sha256]
  # --- two roles agree; each name is that of a token ---
  quality:
    needs: evidence
    when: steps.scan.critical == 0
    gate: approve
    from: [quality]
    answers: [ticket]
    timeout: 72h
  safety:
    needs: evidence
    when: steps.scan.critical == 0
    gate: approve
    from: [medical-safety]
    answers: { replicas: number }                # how many replicas of the portal are needed
    timeout: 72h
  objections:                                    # orch runs cancel health-release ends it here
    needs: [quality, safety]
    gate: sleep
    for: 15m
  # --- one service after the other ---
  before:                                        # what to go back to
    needs: objections
    image: registry.example.org/tools/build:3
    networks: [health]
    placement: { with: records }
    run: echo "version=$(wget -qO- http://records:8080/version)" >> "$ORCH_OUTPUT"
    outputs: [version]
  records:
    needs: before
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
  # other one, and for what only shows when both run ---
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
steps:
  collect:
    image: busybox:1.37
    matrix: { hall: [a, b, c, d, e, f, g, h, i, j] }
    concurrency: { group: gateway, max: 4 }      # the gateway answers so many at a time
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
    artifacts: readings.csv
  sum-up:
    needs: collect
    image: busybox:1.37
    # The files of each cell of `collect` are in a directory of their own.
    run: |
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
  publish:
    needs: sum-up
    when: steps.sum-up.sensors > 0
    image: busybox:1.37
    volumes: ["sensor-page:/www"]
    placement: { with: sensor-page }             # the node with the volume
    run: cp index.html /www/new && mv /www/new /www/index.html
# file: config/examples/workflows/todo-app.yaml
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
steps:
  make:
    image: busybox:1.37
    # A value in ${{ }} reaches the script as a variable, so that it can't add commands.
    run: |
      items=$(printf %s ${{ inputs.list }} | sed 's/&/\&amp;/g; s/</\&lt;/g; s/, */<li><input type=checkbox> /g')
      echo "page=<h1>To do</h1><ul><li><input type=checkbox> $items</ul>" >> "$ORCH_OUTPUT"
    outputs: [page]                      # what later steps can read
  test:
    needs: make
    image: busybox:1.37
    run: echo ${{ steps.make.page }} | grep -q '<li>'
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
# file: src/manual/configuration.md
job: web
image: shop/web:7
environment:
  DB_HOST: { var: db/host }
  DB_URL: { template: "postgres://${{ var.db.host }}:${{ var.db.port }}/shop" }
config:
  /etc/app.yaml:
    template: |
      host: ${{ var.db.host }}
    on_change: SIGHUP
  /etc/db.json: { var: db, on_change: none }
# file: src/manual/cron.md
job: nightly-backup
command:
  - /bin/sh
  - -c
  - |-
    HOME=~joe; cd
    /usr/local/bin/backup --full
user: joe
trigger:
  cron: 30 2 * * mon-fri
  zone: Europe/Berlin
  missed: none
  overlap: allow
placement:
  require:
    - node.name == web1
# file: src/manual/jobs.md
job: web
replicas: 3
image: nginx:1.27
ports: { http: 80 }                            # port in the container
environment: { MODE: production }
resources: { cpu: 0.5, memory: 256Mi }         # reserved on the node
limits: { cpu: 2 }                             # the most that the task may use
healthcheck: { http: /, interval: 5s }         # fails: the task is restarted
readiness: { http: /ready, interval: 1s }      # fails: the replica gets no traffic
placement:
  require: ["node.class == web", "attr.zone != c"]
  prefer: [{ "attr.disk == ssd": 50 }]
  spread: [attr.zone]
  max_per_node: 1
restart: { attempts: 3, within: 5m, delay: 1s..30s }
update: { canary: 1, promote: 10m, min_healthy: 5s, deadline: 5m }
# file: src/manual/jobs.md
job: log-shipper
per: node
image: fluent/fluent-bit:3.1
volumes: ["/var/log:/var/log:ro"]              # needs an agent with --volume-root /var/log
placement: { require: ["attr.os == linux"] }
# file: src/manual/jobs.md
job: resize
image: shop/resize:7
command: ["sh", "-c", "resize --part $ORCH_INDEX --of 10"]
completions: 10
parallelism: 4
retries: 2
timeout: 30m
restart: { attempts: 1 }
# file: src/manual/jobs.md
job: clock
replicas: 1
tasks:
  writer:
    image: busybox:1.36
    command: ["sh", "-c", "while true; do date >/shared/index.html; sleep 1; done"]
    volumes: ["page:/shared"]
  web:
    image: nginx:1.27
    ports: { http: 80 }
    volumes: ["page:/usr/share/nginx/html:ro"]
    healthcheck: { http: /, start_period: 10s }
# file: src/manual/jobs.md
job: node-exporter
per: node
command: [/usr/local/bin/node_exporter, "--web.listen-address=:9100"]
user: nobody
ports: { metrics: "9100:9100" }
# file: src/manual/jobs.md
job: web
image: shop/web:7
config:
  /etc/app.conf: "debug = true"
  /etc/licence: { secret: ABC-123, mode: "0400", uid: 1000 }
# file: src/manual/jobs.md
job: web
replicas: 3
image: shop/web:7
depends_on: { db: healthy, shop/queue: started, migrate: completed }
# file: src/manual/load-balancer.md
job: shop
replicas: 3
image: shop/web:7
ports: { http: 8080, db: 5432 }
readiness: { http: /ready, port: http }
expose:
  http: { host: shop.example.org, path: /cart }
  db: { port: 5432 }
# file: src/manual/load-balancer.md
job: shop
replicas: 20
image: shop/web:8
ports: { http: 8080 }
expose: { http: { host: shop.example.org } }
update: { canary: 1, traffic: 5% }
# file: src/manual/marathon.md
job: shop-web
replicas: 2
labels:
  marathon.id: /shop/web
image: nginx:1.27
environment:
  MARATHON_APP_ID: /shop/web
  MODE: production
legacy_environment: marathon
ports:
  http: 80
resources:
  cpu: 0.5
  memory: 256Mi
healthcheck:
  http: /
  port: http
  interval: 1m
  timeout: 20s
  retries: 3
  start_period: 5m
depends_on:
  shop-db:
    condition: healthy
    required: false
reschedule:
  attempts: unlimited
  delay: 1s..5m
  factor: 1.15
update:
  max_parallel: 2
  order: start-first
  deadline: 15m
# file: src/manual/monitoring.md
job: web
image: shop/web:7
logs: { keep: 30d, size: 5Gi }
# file: src/manual/monitoring.md
job: web
image: shop/web:7
ports: { http: 8080 }
metrics: http                  # or: { port: http, path: /metrics }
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
networks: { shop: { aliases: [store] } }       # answers to this name too
placement: { with: cache }
depends_on: [cache]
# file: src/manual/networking.md
job: db
replicas: 1
image: postgres:17
environment: { POSTGRES_PASSWORD: example }
ports: { postgres: "5432:5432" }
volumes: ["db-data:/var/lib/postgresql/data"]
placement: { require: ["node.name == db1"] }
healthcheck: { tcp: postgres }
# file: src/manual/secrets.md
job: web
project: shop
replicas: 2
image: shop/web:7
secrets:
  - db-password
  - { source: tls.key, target: /etc/web/key.pem, mode: "0400", uid: 1000, on_change: SIGHUP }
environment:
  PW: { secret: db-password }
registry: { username: shop, password: { secret: registry-password } }
# file: src/manual/workflows.md
job: backup
command: [sh, -c, 'pg_dump shop > /backup/shop.sql']
trigger: { cron: "30 2 * * mon-fri", zone: Europe/Berlin, splay: 5m }
# file: src/manual/workflows.md
job: release
inputs: { tag: { default: latest } }
steps:
  build:
    image: builder:3
    run: |
      make dist
      echo "digest=$(cat dist/digest)" >> $ORCH_OUTPUT
    outputs: [digest]
    artifacts: [dist/]
  test:
    needs: build
    matrix: { os: [debian, alpine] }
    image: "tester:${{ matrix.os }}"
    run: make check
    retry: { attempts: 3, delay: 5s..5m }
  approve: { needs: test, gate: approve, from: [operator], timeout: 24h }
  ship: { needs: approve, job: web, set: { image: "shop:${{ steps.build.digest }}" } }
on_failure: { webhook: "https://chat.example.org/hook" }
# file: src/manual/workflows.md
job: deploy
steps:
  start: { job: web }
  ask:
    needs: start
    run: 'curl -s -o /dev/null -w "code=%{http_code}" http://web.default.orch >> $ORCH_OUTPUT'
    outputs: { code: number }
  answers: { needs: ask, gate: check, until: steps.ask.code == 200, redo: ask, timeout: 5m }
