# shellcheck shell=bash disable=SC2016,SC2154,SC2317 # other shells expand these; called by name
# What runs in the cluster during the upgrade. Each workload has start_NAME, and check_NAME, which
# runs in every phase and needs progress since its call. Source it after cluster.sh.

PYTHON_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}/tmp/upgrade-python")
FAST=('shutdown_delay: 0s' 'update: { min_healthy: 0s }')
IMAGE=('image: busybox:1' 'pull_policy: never')
NETWORK='networks: { shop: { scope: cluster } }'
COUNT='i=0; while echo $((i += 1)); do sleep 0.5; done'
workloads=() round=0
declare -A clients first_tasks

is_started() { [[ " ${workloads[*]} " = *" $1 "* ]]; }

# start_workloads NAME… : those that don't run yet.
start_workloads() {
  local workload
  for workload; do
    ! is_started "$workload" || continue
    "start_$workload"
    workloads+=("$workload")
  done
}

check_workloads() {
  local workload
  round=$((round + 1))
  for workload in "${workloads[@]}"; do "check_$workload"; done
  check_tasks
}

# python FILE ARGUMENT… : in the background.
python() { "$PYTHON_DIR/bin/python" "$PROJECT_DIR/tests/$1" "${@:2}" & }

# expect_growth FILE
expect_growth() { eventually awk "END { exit NR < $(wc -l <"$1") + 2 }" "$1"; }

# counts_past N COMMAND… : it prints 1, 2, 3 and so on.
counts_past() { "${@:2}" | awk "\$0 != NR { print NR \": \" \$0; exit 1 } END { if (NR <= $1) exit 1 }"; }

# --- tasks that must not be restarted or doubled ---

# tasks JOB : according to the servers, the engines and the kernel.
tasks() {
  orch ps "$1" --all -o json | jq -ce '.[] | {id, node, state, restarts}' || return
  for node in n1 n2; do
    at $node docker ps --all --quiet --filter "name=^orch-$1-" >ids || return
    at $node xargs -r docker inspect --format '{{.Id}} {{.State.Pid}} {{.State.StartedAt}}' <ids
  done
  [ ! -e "$1.pids" ] || cat "$1.pids"
}

has_first_tasks() { tasks "$1" | diff <(echo "${first_tasks[$1]}") -; }
record_tasks() { for name; do first_tasks[$name]=$(tasks "$name"); done; }
check_tasks() { for name in "${!first_tasks[@]}"; do eventually has_first_tasks "$name"; done; }

# --- clients.py ---

start_client() {
  touch "$1.acknowledged"
  python upgrade/clients.py "$1"
  clients[$1]=$!
}

start_variables() { start_client variables; }
check_variables() { expect_growth variables.acknowledged; }

start_znodes() { start_client znodes; }
check_znodes() { expect_growth znodes.acknowledged; }

start_topic() {
  expect orch topic create orders
  start_client publisher
  start_client consumer
}
check_topic() {
  expect_growth publisher.acknowledged
  eventually grep -x "$(tail -n 1 publisher.acknowledged)" consumer.acknowledged
}

# --- a container and a process that append to their volumes ---

# service NAME SCRIPT KEY… : prints a job file.
service() { printf '%s\n' --- "job: $1" "command: [sh, -c, '$2']" 'stop_signal: SIGKILL' "${FAST[@]}" "${@:3}"; }

rows() { orch exec "$1" -- cat data/rows; }

start_volumes() {
  local volume='volumes: ["second:data"]'
  with_volume=(container process)
  [ "$old_format" -ge 3 ] || volume='' with_volume=(container)
  {
    service container "$COUNT >>data/rows" 'replicas: 1' "${IMAGE[@]}" 'volumes: ["first:/data"]' \
      'placement: { prefer: [{ node.name == n1: 100 }] }'
    service process "echo \$\$ >>$HOSTS_DIR/process.pids; mkdir -p data; $COUNT >>data/rows" 'replicas: 1' \
      "$volume" 'placement: { prefer: [{ node.name == n2: 100 }] }'
  } >volumes.yaml
  expect orch run volumes.yaml
  eventually test -s process.pids
  record_tasks container process
  expect grep -E '^[0-9a-f]{64} [1-9]' <<<"${first_tasks[container]}"
}

save_rows() { rows "$1" >"$1.rows"; }

check_volumes() {
  for name in "${with_volume[@]}"; do
    eventually save_rows "$name"
    eventually counts_past "$(wc -l <"$name.rows")" rows "$name"
  done
}

# Each replacement prefers the other node, but has to follow its volume. It counts from 1 again.
replace_tasks_with_volumes() {
  sed -i 's/== n1/== n2/; t; s/== n2/== n1/; s/i=0/i=00/' volumes.yaml
  expect new_orch run volumes.yaml
  for name in "${with_volume[@]}"; do eventually matches "$(<"$name.rows")"$'.*\n1\n2\n.*' rows "$name"; done
}

# --- a volume that the old release has moved, and whose move back lasts through the upgrade ---

node_of() { orch ps "$1" -o json | jq -r 'map(select(.state == "running") | .node) | join(" ")'; }
last_move() { orch volume moves -o json | jq -er "max_by(.id).$1"; }

start_move() {
  service mover "$COUNT >>data/rows" 'replicas: 1' "${IMAGE[@]}" 'volumes: ["moved:/data"]' \
    'placement: { prefer: [{ node.name == n1: 100 }] }' >mover.yaml
  expect orch run mover.yaml
  expect orch volume move moved --to n2
  # At this rate, the file takes longer than the test.
  expect orch exec mover -- sh -c 'head -c 200000000 /dev/urandom >data/large'
  expect orch volume move moved --to n1 --bandwidth 64Ki --detach
  move_id=$(last_move id)
}

check_move() {
  eventually matches "$move_id" last_move id
  eventually matches copying last_move status
  eventually save_rows mover
  eventually matches "$(<mover.rows)"$'\n.+' rows mover
  eventually matches n2 node_of mover
}

finish_move() {
  expect orch exec mover -- sh -c 'head -c 1000 /dev/urandom >data/large; md5sum data/large >data/sum'
  eventually matches n1 node_of mover
  expect matches "$move_id" last_move id
  eventually matches "$(<mover.rows)"$'.*\n1\n2\n.*' rows mover
  expect orch exec mover -- md5sum -c data/sum
}

# --- a backup that runs in each phase ---

snapshots() { orch backup ls nightly -o json | jq -er 'sort_by(.at)[].id'; }

start_backup() {
  echo 'a password of this test' >password
  eventually save_rows container
  cp container.rows before-backup.rows
  expect orch backup put nightly --to "n1:$HOSTS_DIR/targets/nightly" --password-file password --volume first
  first_snapshot=$(snapshots)
}

check_backup() {
  local count
  count=$(snapshots | wc -l)
  eventually orch backup run nightly
  expect test "$(snapshots | wc -l)" -gt "$count"
  expect grep -x "$first_snapshot" <(snapshots)
}

# restored_rows NAME [FLAG…]
restored_rows() {
  new_orch backup restore nightly first --as "$1" "${@:2}" >&2 && new_orch volume save "$1" "$1.tar.gz" >&2 &&
    tar -xOf "$1.tar.gz" --wildcards '*rows'
}

finish_backup() {
  expect matches "$(<before-backup.rows).*" restored_rows oldest --snapshot "$first_snapshot"
  eventually save_rows container
  expect new_orch backup run nightly
  expect matches "$(<container.rows).*" restored_rows newest
}

# --- a Compose application, which the same file must not restart ---

# write_compose RELEASE
write_compose() {
  local keys='image: busybox:1, pull_policy: never, stop_signal: SIGKILL'
  cat >compose.yaml <<END
name: shop
services:
  store: { $keys, command: httpd -f -h /data, volumes: ["orders:/data", /cache] }
  migrate:
    { $keys, command: "sh -c 'echo $1 >>/data/migrations'", volumes: ["orders:/data"], restart: "no" }
  front:
    { $keys, command: sleep 10000, environment: [RELEASE=$1],
      depends_on: { store: { condition: service_started }, migrate: { condition: service_completed_successfully } } }
volumes: { orders: {} }
END
}

front_sees() { orch exec front -- sh -c 'echo $RELEASE $(wget -q -O - http://store/migrations)'; }

start_compose() {
  write_compose 1
  expect orch run compose.yaml
  expect orch exec store -- touch /cache/kept
  record_tasks store front
}

check_compose() {
  eventually new_orch run compose.yaml --detach
  eventually orch run compose.yaml
  eventually matches '1( 1)+' front_sees
}

finish_compose() {
  check_tasks
  unset 'first_tasks[front]'
  write_compose 2
  expect new_orch run compose.yaml
  expect matches '2( 1)+ 2' front_sees
  expect new_orch release undo --yes
  eventually matches '1( 1)+ 2( 1)?' front_sees
  expect orch exec store -- test -e /cache/kept
}

# --- a new version on both nodes in each phase; from Git once there is a source ---

start_deployments() {
  git init --quiet --initial-branch main repository
  python upgrade/services.py 2>services.log
}

commit_version() {
  local keys=('per: node' "${IMAGE[@]}")
  ! is_started network || keys+=("$NETWORK")
  service site "echo round-$round >index.html; exec httpd -f" "${keys[@]}" >repository/site.yaml
  git -C repository add site.yaml
  git -C repository -c user.name=test -c user.email=test@example.com commit --quiet --allow-empty -m "Round $round"
}

states() { orch ps "$1" -o json | jq -r 'map(.state) | join(" ")'; }

check_deployments() {
  commit_version
  is_started source || expect orch run repository/site.yaml
  for node in n1 n2; do
    eventually matches "\"[^\"]*round-$round [^\"]*\"" \
      at $node docker ps --no-trunc --filter name=^orch-site- --format '{{.Command}}'
  done
  eventually matches 'running running' states site
}

start_source() {
  commit_version
  expect orch source put shop --git "http://$SERVER:8000/shop.git" --ref main --every 1s --detach
}
check_source() {
  eventually matches ".*synced.*$(git -C repository rev-parse --short HEAD).*" orch source ls
}

# --- files that a new default concerns, which must replace no replica and repeat no work ---

# write_defaults PROJECT : into a directory of that name. Add a job here for each new default.
write_defaults() {
  local keys=('replicas: 1' "${IMAGE[@]}")
  mkdir "$1"
  printf '%s\n' "job: $1-migrate" 'command: [/bin/true]' >"$1/migration.yaml"
  {
    service "$1-data" 'exec sleep 10000' "${keys[@]}" "volumes: ['/srv/$1:/data']" \
      "depends_on: { $1-migrate: completed }"
    service "$1-admin" 'exec httpd -f -p 8080' "${keys[@]}" 'ports: { http: 8080 }' \
      "expose: { http: { host: $1.example, auth: { basic: { secret: admins } } } }"
    printf '%s\n' --- "job: $1-flow" 'trigger: { webhook: true }' 'steps: { piped: { run: "false | cat" } }'
  } >"$1/jobs.yaml"
  cat >"$1/compose.yaml" <<END
name: $1
services:
  $1-checked:
    { image: busybox:1, pull_policy: never, stop_signal: SIGKILL, command: sleep 10000,
      healthcheck: { test: [CMD, "true"], interval: 2s } }
END
}

# within PROJECT COMMAND…
within() { ORCH_PROJECT=$1 "${@:2}"; }

# defaults_work PROJECT : its allocations, containers and runs.
defaults_work() {
  within "$1" orch ps --all -o json | jq -ce 'sort_by(.id)[] | {id, state, restarts}' || return
  within "$1" orch runs ls -o json | jq -e length || return
  for node in n1 n2; do at $node docker ps --quiet --no-trunc --filter "name=^orch-$1-" | sort; done
}

has_first_work() { defaults_work "$1" | diff "$1.work" -; }

# A finished batch job that is submitted by hand runs again, so only the source repeats the migration's file.
run_defaults() { within manual "$@" manual/jobs.yaml && within manual "$@" manual/compose.yaml; }

push_defaults() {
  git -C synced -c user.name=test -c user.email=test@example.com commit --quiet --allow-empty -m "Round $round"
  git -C synced push --quiet ../repository HEAD:refs/heads/defaults
}

expect_defaults_synced() {
  eventually within synced orch source sync defaults
  eventually matches ".* $(git -C synced rev-parse --short HEAD)[0-9a-f]* +synced .*" within synced orch source ls
}

start_defaults() {
  local project
  # Paths below /tmp are no application's data.
  for node in n1 n2; do expect at $node sh -ec 'mount -t tmpfs srv /srv; mkdir /srv/manual /srv/synced'; done
  echo 'ann:$2y$05$c4WoMPo3SXsafkva.HHa6uXQZWr7oboPiC2bT/r7q1BB8I2s0BRqC' >admins
  for project in manual synced; do
    write_defaults $project
    expect orch project create $project
    expect within $project orch secret put admins admins
  done
  expect within manual orch run manual/migration.yaml
  expect run_defaults orch run
  git init --quiet --initial-branch main synced
  git -C synced add .
  push_defaults
  expect within synced orch source put defaults --git "http://$SERVER:8000/shop.git" --ref defaults --detach
  expect within synced orch role bind admin source:defaults -p synced
  expect_defaults_synced
  for project in manual synced; do
    expect within $project orch runs start $project-flow
    defaults_work $project >$project.work
    expect matches 3 grep -cE '^[0-9a-f]{64}$' $project.work
  done
}

check_defaults() {
  local project
  # The new program can wait only at a new server.
  eventually run_defaults new_orch run --detach
  eventually run_defaults orch run
  push_defaults
  expect_defaults_synced
  for project in manual synced; do eventually has_first_work $project; done
}

# --- alerts: one on a series of an agent, and one that ends when a job is scaled ---

start_alerts() {
  cat >rules.yaml <<'END'
groups:
- name: shop
  interval: 2s
  rules:
  - { alert: Stays, expr: 'count(container_memory_usage_bytes{orch_job="container"})' }
  - { alert: Ends, expr: 'max(orch_job_desired_replicas{orch_job="switch"}) > 0' }
END
  service switch 'exec sleep 10000' 'replicas: 1' >switch.yaml
  expect orch run switch.yaml
  expect orch alert put rules.yaml
  expect orch alert receiver put pager --webhook "http://$SERVER:8000/alerts" --group-wait 1s
}

# notified ALERT : a repeated notification counts once; one with another start counts again.
notified() {
  jq -rs "[.[].alerts[] | select(.labels.alertname == \"$1\") | [.status, .startsAt]] | unique | map(.[0]) | join(\" \")" \
    notifications
}

check_alerts() {
  for name in Stays Ends; do eventually matches firing notified $name; done
}

# --- a Mesos framework; tests/it/mesos/clients.rs describes its files ---

order() { echo "$1" >order && mv order next.order; }
updates() { jq -rs "map(select(.name == \"$1\") | .status.state) | unique | join(\" \")" events; }

launch_task() {
  order "{\"name\": \"$1\", \"script\": \"echo \$\$ >>$HOSTS_DIR/$1.pids; exec sleep 10000\"}"
  eventually matches TASK_RUNNING updates "$1"
  eventually test -s "$1.pids"
}

kill_task() {
  order "$(jq -s "{kill: map(select(.name == \"$1\"))[0].status}" events)"
  eventually matches 'TASK_KILLED TASK_RUNNING' updates "$1"
  expect matches '[0-9]+' cat "$1.pids"
  eventually test ! -e "/proc/$(<"$1.pids")"
}

start_framework() {
  python it/mesos/with_mesoshttp.py "$(all_servers 5050)" '' 2>framework.log
  framework=$!
  launch_task first
}

check_framework() {
  launch_task "round-$round"
  kill_task "round-$round"
  expect matches TASK_RUNNING updates first
  expect test -e "/proc/$(<first.pids)"
  expect matches 1 jq -s 'map(.framework // empty) | unique | length' events
}

# --- a cluster network, with one connection between the nodes that echoes numbered lines ---

start_network() {
  local keys=("$NETWORK" 'update: { min_healthy: 0s }')
  { job shop/web n1 "${keys[@]}" && job shop/db n2 "${keys[@]}"; } >network.yaml
  expect orch run network.yaml
  record_tasks web db
  eventually matches n2 get web db
  touch echoed
  inside web sh -c "$COUNT | nc db 7" >>echoed || true &
}

# reaches_site JOB : both replicas, which have joined the network in this phase.
reaches_site() {
  [ "$(for ip in $(resolve "$1" site); do get "$1" "$ip"; done | xargs)" = "round-$round round-$round" ]
}

check_network() {
  eventually counts_past "$(wc -l <echoed)" cat echoed
  for name in web db; do eventually reaches_site $name; done
}

# --- the end ---

# Each client verifies that nothing is lost.
finish_clients() {
  touch stopped
  for name in "${!clients[@]}"; do wait "${clients[$name]}" || fail "the client $name has failed"; done
}

finish_workloads() {
  expect orch scale switch=0
  finish_clients
  eventually new_orch network check
  eventually matches 'firing resolved' notified Ends
  expect matches firing notified Stays
  check_tasks
  replace_tasks_with_volumes
  kill_task first
  # It would subscribe again to a restored cluster, also after a purge.
  end TERM "$framework"
  # The control group of a process would outlive the namespaces.
  expect orch stop process switch default/mesoshttp --purge --wait
}
