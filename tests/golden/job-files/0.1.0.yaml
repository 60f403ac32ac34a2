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
timeout: 5m                    # ends a run that takes longer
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
stop_signal: SIGKILL           # nothing to finish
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
ports: { http: auto }          # chosen; the process finds it in PORT_HTTP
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
ports: { http: 8080 }          # inside; a port of the host is chosen for each replica
resources: { cpu: 0.1, memory: 32Mi }
healthcheck: { http: /, interval: 1s }
stop_signal: SIGKILL           # nothing to finish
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
job: web                       # required
project: default               # the tenant it belongs to
priority: 50                   # 1 to 100: who is placed first when room is short
labels: { team: storefront }   # free-form
replicas: 3                    # a service: so many copies are kept up
image: nginx:1.27              # a container; without an image, a process of the host
pull_policy: missing           # missing, always or never
command: ["nginx", "-g", "daemon off;"]          # a list, or a text that is split as a shell does
environment:                   # or a list of KEY=VALUE
  MODE: production
user: "0"                      # name, uid or uid:gid
working_dir: /
stop_signal: SIGQUIT           # SIGTERM if absent
stop_grace_period: 10s         # from that signal to the kill
read_only: false               # true: its root file system can't be written
cap_add: [NET_BIND_SERVICE]
cap_drop: [MKNOD]
                               # PORT and PORT_<NAME> are then ports of the host
ports:
  http: 80                     # inside; the port on the host is chosen
  # https: "8443:443"          # host and inside
  # gossip: { container: 7946, protocol: udp }
  # raw: auto                  # the same number inside and outside, chosen
resources:                     # reserved on the node, and the most it gets
  cpu: 0.5                     # cores; 100m are set aside if absent
  memory: 256Mi                # 64Mi are set aside if absent
  disk: 1Gi                    # written outside its volumes
  gpu: 0                       # whole devices
volumes:
  - web-cache:/var/cache/nginx           # a named volume of the node
  # - /srv/web/html:/usr/share/nginx/html:ro   # a host path, under one of the node's --volume-root
tmpfs: [/run]                  # in memory
healthcheck:                   # whether it is alive: it is restarted when this fails
  http: /                      # GET must answer 200 to 399 …
  port: http                   # … on that port; the only one if absent
  # tcp: http                  # or: the port takes a connection
  # grpc: shop.Cart            # or: the gRPC health check of that service says SERVING; "" for the server
  # command: ["/bin/check"]    # or: a command in the task ends with 0
  interval: 5s                 # from the end of one check to the start of the next
  timeout: 2s
  retries: 3                   # failures in a row that make it fail
  successes: 1                 # successes in a row that make it pass
  start_period: 10s            # failures this soon after the start don't count; 0s if absent
readiness:                     # whether it can take traffic: it leaves the endpoints while this fails,
  http: /ready                 # and is not restarted; same form. Absent: it is ready when it is healthy
  interval: 1s
  retries: 1
placement:
  # SUBJECT is node.name, node.class or attr.KEY. Operators: == != < <= > >= in, not in; a subject
  # alone: it is there. Numbers and versions are compared as such.
  require: ["attr.os == linux", "attr.zone not in c, d"]
  prefer: [{ "attr.disk == ssd": 50 }, { "node.class == batch": -20 }]   # -100 to 100
  spread: [attr.zone]          # replicas evenly over its values
  max_per_node: 2
restart:                       # a task ends that should not; also: no, always, on-failure:3
  attempts: 3                  # restarts on the node, before it has failed there
  within: 5m                   # time over which they are counted
  delay: 1s..30s               # from the second restart on, doubling; the first comes at once
reschedule:                    # its node has given up: it is placed anew
  attempts: 50                 # so many times before it stays failed; or: unlimited
  within: 24h                  # time over which they are counted
  delay: 5s..5m                # from one to the next, doubling
update:                        # a new version replaces the old one
  strategy: rolling            # or canary: some first; or blue-green: a full second set, then the switch
  max_parallel: 1              # replicas at the same time
  min_healthy: 5s              # how long a new one must be ready before it counts; 0 if absent, or 1s
                               # without any check: what exits at once must not replace what runs
  order: start-first           # the new one is ready before the old one stops; stop-first for what
                               # can't be there twice: with a fixed host port or a named volume the default
  deadline: 5m                 # the longest time without progress before the update has failed
  auto_revert: true            # a failed update goes back to the last version that was healthy
  # canary: 1                  # so many first (strategy: canary need not be written then)
  # promote: manual            # what lets the rest follow: manual, auto, or a time as 10m;
                               # manual if absent with canary, auto with blue-green
  # keep_old: 5m               # blue-green: how long the old set is kept running after the switch
disconnect:                    # its node and the servers don't hear each other
  replace_after: 0s            # how long its replicas are waited for before others take their places
  stop_after: 10m              # how long they run on without a server; absent: without end
shutdown_delay: 2s             # from leaving the endpoints to the stop signal, for callers to notice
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
healthcheck: { tcp: http, interval: 5s }         # fails: the replica is restarted
readiness: { http: /, interval: 1s }             # fails: it gets no traffic, and stays
stop_signal: SIGKILL                             # nothing to finish
shutdown_delay: 2s                               # callers notice that it leaves before it stops
update:
  canary: 1
  promote: manual                                # or 10m: by itself, if it stays ready so long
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
