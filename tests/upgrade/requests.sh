# shellcheck shell=bash disable=SC2016,SC2030,SC2031,SC2154,SC2317 # subshells have their own project
# Accepted and refused requests of each subject, as far as the release of `old_format` has it. Each
# release has names of its own, so that one cluster can get them from several. Source it after
# workloads.sh.

JOBS=$PROJECT_DIR/tests/upgrade/jobs
# shellcheck disable=SC2034 # for the caller
REQUESTS=(own_project variables_and_znodes deployments lost_node projects access secrets workflows
  imports alerts_and_pools topics volumes releases waiting_work)
# All that `developer` had in format 2, and `write:token`.
GRANTER=(read:{job,node,server,metrics,proxy,project,policy,variable,znode,secret} {control,logs}:job
  write:{job,variable,secret,token} use:secret)

# refused COMMAND… : it fails, and not for its usage.
refused() {
  local output code=0
  output=$(trap - ERR && "$@" 2>&1) || code=$?
  [[ $code = [134] || $code = 22 ]] || fail "line ${BASH_LINENO[0]}: exit code $code: $*" "$output"
}

# orch_all LINE… : command lines without quotes. `refused_all` is the same for refusals.
orch_all() { each_line expect "$@"; }
refused_all() { each_line refused "$@"; }
each_line() {
  local line words
  for line in "${@:2}"; do
    read -ra words <<<"$line"
    "$1" orch "${words[@]}"
  done
}

# submit [FLAG…] : the job file on standard input.
submit() { cat >submitted.yaml && orch run submitted.yaml "$@"; }

# idle NAME VERSION KEY… : prints the file of a service of processes.
idle() {
  printf '%s\n' --- "job: $1" 'command: [sleep, "100000"]' "environment: { VERSION: '$2' }" 'shutdown_delay: 0s' \
    'resources: { cpu: 0.1, memory: 16Mi }' "${@:3}"
}

deployment() { orch deploy ls "$1" -o json | jq -r ".[0] | $2"; }
is_over() { matches successful deployment "$1" .status; }
needs_promotion() { matches true deployment "$1" '.needs_promotion and (.waits | tostring | contains("promot"))'; }
run_state() { orch runs status "$1" -o json | jq -r .state || true; }

# write_variables PREFIX : in the project `default`, with the acknowledged ones of clients.py.
write_variables() {
  local number
  for number in {1..12}; do
    eventually api s1 "/v1/variables/$1/$number" -X PUT -d "$number"
    echo "$1/$number" >>variables.acknowledged
  done
}

restores() {
  export ORCH_PROJECT=default
  expect submit < <(idle restored 1 'replicas: 1')
  orch_all 'var put restored one' 'zk set /restored one --create'
  [ "$old_format" -lt 3 ] || orch_all 'topic create restored' 'topic publish restored one'
  unset ORCH_PROJECT
  expect orch snapshot save saved.snap
  expect submit --detach < <(idle restored 2 'replicas: 2' && idle later 1 'replicas: 1')
  orch_all 'var put restored two' 'zk set /restored two' 'snapshot restore saved.snap --yes'
  eventually matches running states restored
  refused api s1 /v1/snapshot -X PUT -H 'content-type: application/octet-stream' -d damaged
  if [ "$old_format" -ge 2 ]; then
    orch_all 'project create small' 'var put kept one -p small'
    expect submit -p small < <(idle restored 1 'replicas: 1')
    orch_all 'snapshot save small.snap -p small' 'var rm kept -p small' 'scale small/restored=0' \
      'snapshot restore small.snap --yes' 'stop small/restored'
  fi
  expect orch stop restored --purge
}

own_project() {
  export ORCH_PROJECT=release-$old_format
  [ "$old_format" = 1 ] || expect orch project create "$ORCH_PROJECT"
}

variables_and_znodes() {
  write_variables "$ORCH_PROJECT"
  orch_all 'var put db/host 10.0.0.1' 'var put db/host 10.0.0.2' 'var put gone soon' 'var rm gone'
  refused_all 'var put db/host 10.0.0.3 --if-index 1' 'var rm db/host --if-index 1' 'var rm gone'
  # A repetition, and another request with the same key.
  for _ in 1 2; do expect api s1 /v1/variables/once -X PUT -d one -H "idempotency-key: $ORCH_PROJECT"; done
  refused api s1 /v1/variables/twice -X PUT -d two -H "idempotency-key: $ORCH_PROJECT"
  expect "$PYTHON_DIR/bin/python" "$PROJECT_DIR/tests/upgrade/znodes.py" "$SERVER" "/$ORCH_PROJECT"
  echo "$ORCH_PROJECT/config" >>znodes.acknowledged
  [ "$old_format" -ge 2 ] || return 0
  orch_all 'var put limits --json {"rows":9007199254740993}' 'var put limits --json {"rows":2}' 'var rollback limits'
  without_project orch_all "var put region-$old_format eu --cluster --lock"
  echo '{ "type": "object", "properties": { "size": { "type": "number" } } }' >schema.json
  expect orch var schema schema.json
  refused_all "var put region-$old_format us" 'var put size --json "large"'
}

deployments() {
  local quick='min_healthy: 0s, deadline: 2m' strategy
  expect orch run --detach "$JOBS/services.yaml"
  for name in web careful stopped; do eventually is_over $name; done
  orch_all 'stop stopped' 'stop careful everywhere --purge' 'scale web=1'
  expect submit < <(idle rolling 1 'replicas: 2' "update: { $quick }")
  expect submit < <(idle rolling 2 'replicas: 2' "update: { $quick, order: stop-first }")
  orch_all 'rollback rolling' 'scale rolling=3' 'restart rolling' 'scale rolling=1'
  refused submit <<'END'
job: rolling
replicas: 1
command: [/bin/false]
restart: { attempts: 1, delay: 100ms }
update: { min_healthy: 5s, deadline: 20s, auto_revert: true }
END
  for name in canary blue-green; do
    strategy='strategy: blue-green, promote: manual, keep_old: 1s'
    [ $name = blue-green ] || strategy='canary: 1'
    expect submit < <(idle "$name" 1 'replicas: 2' "update: { $quick, $strategy }")
    expect submit --detach < <(idle "$name" 2 'replicas: 2' "update: { $quick, $strategy }")
    eventually needs_promotion "$name"
    orch_all "deploy pause $name" "deploy resume $name" "deploy promote $name"
    eventually is_over "$name"
    expect submit --detach < <(idle "$name" 3 'replicas: 2' "update: { $quick, $strategy }")
    expect submit --detach < <(idle "$name" 4 'replicas: 2' "update: { $quick, $strategy }")
    orch_all "deploy abort $name" "stop $name"
  done
  refused_all 'scale once=2' 'scale missing=2' 'rollback once' 'deploy promote d1' 'stop missing' 'node remove n1'
  [ "$old_format" -ge 2 ] || return 0
  expect submit < <(
    printf '%s\n' 'job: prepare' 'command: [/bin/true]'
    idle dependent 1 'replicas: 1' 'depends_on: { prepare: completed }' 'ports: { http: auto }' \
      "expose: { http: { host: $ORCH_PROJECT.example } }"
  )
  [ "$old_format" -ge 3 ] || return 0
  for version in 1 2; do
    expect submit < <(idle checked $version 'replicas: 2' "update: { $quick, canary: 1, steps: [{ check: 10s }] }")
  done
  expect submit < <(idle elastic 1 'autoscale: { min: 1, max: 3, query: { expr: vector(20), per_replica: 10 } }')
  eventually matches 'running running' states elastic
  expect orch stop checked elastic
}

# A node that is drained, lost, back, and removed.
lost_node() {
  local node=extra-$old_format
  run_agent "$node" "$ORCH" "$(join_flag agent)"
  expect submit < <(idle wanderer 1 'replicas: 2' "placement: { prefer: [{ node.name == $node: 100 }] }" \
    'update: { min_healthy: 0s }')
  orch_all "node drain $node --wait" "node eligible $node on" 'restart wanderer'
  [ "$old_format" = 1 ] || run_proxy "$ORCH" "$(join_flag proxy)"
  end KILL "${agents[$node]}"
  [ "$old_format" = 1 ] || end KILL "$proxy"
  eventually matches lost node_state "$node"
  eventually matches 'n. n.' node_of wanderer
  run_agent "$node" "$ORCH"
  orch_all rebalance 'stop wanderer --purge --wait' "node drain $node --wait"
  stop_agent "$node"
  [ "$old_format" = 1 ] || expect orch node revoke "$node"
  eventually orch node remove "$node"
}

projects() (
  [ "$old_format" -ge 2 ] || return 0
  export ORCH_PROJECT=limited-$old_format
  local own=$ORCH_PROJECT
  expect orch project create "$own" --guaranteed cpu=0.1 --max jobs=2,replicas=2
  expect submit --detach < <(idle first 1 'replicas: 3' && idle second 1 'replicas: 0')
  refused submit --detach < <(idle third 1 'replicas: 0')
  refused_all "project create $own" "project delete $own" "project set $own --guaranteed cpu=900"
  printf '%s\n' 'policy: labelled' 'rules: [{ labels: [team], message: name the team }]' >policy.yaml
  expect orch policy put policy.yaml
  refused submit --detach < <(idle second 2 'replicas: 0')
  orch_all 'policy rm labelled' "project pause $own" "project start $own" "project complete $own"
  refused_all 'var put late one' 'scale first=1'
  unset ORCH_PROJECT
  orch_all "project create gone-$old_format --isolate" "project delete gone-$old_format"
  [ "$old_format" -ge 3 ] || return 0
  orch_all "project claim release-$old_format --host claimed-$old_format.example"
  refused_all "project claim shop --host claimed-$old_format.example"
)

# token_with_role NAME RULE… : prints the secret of a token that has a custom role of its name.
token_with_role() {
  expect orch role put "$@"
  expect orch role bind "$1" "token:$1"
  orch token create "$1" 2>/dev/null
}

access() (
  [ "$old_format" -ge 2 ] || return 0
  local all everything granter
  unset ORCH_PROJECT
  mapfile -t all < <(api s1 /v1/roles | jq -r '.items[] | select(.name == "admin") | .rules[]')
  everything=$(token_with_role "everything-$old_format" "${all[@]}")
  granter=$(token_with_role "granter-$old_format" "${GRANTER[@]}")
  echo "{ \"everything-$old_format\": \"$everything\", \"granter-$old_format\": \"$granter\" }" >>tokens
  orch_all "token create passing-$old_format --role viewer" "token revoke passing-$old_format"
  refused_all "token create granter-$old_format" "role rm granter-$old_format" 'role put admin read:job' \
    'role bind missing token:nobody'
  # Only once, since contexts and clients keep the authorities that they began with.
  [ ! -d contexts ] || return 0
  expect orch ca rotate
  eventually matches 2 grep -c BEGIN s1/ca.pem
  token_with_role web-deployer read:job 'write:job:web-*' >deployer.token
  export ORCH_CONFIG_DIR=$HOSTS_DIR/contexts
  eventually orch context add deployer --addr "$ORCH_ADDR" --cacert s1/ca.pem --token-file deployer.token
  orch_all "context add production --addr $ORCH_ADDR --cacert s1/ca.pem --token-file s1/admin.token" \
    'context use production'
)

secrets() {
  [ "$old_format" -ge 2 ] || return 0
  for name in password unused; do expect orch secret put $name <<<hush-first; done
  expect submit < <(idle reader 1 'replicas: 1' 'secrets: [password]' 'update: { min_healthy: 0s }' \
    'config: { app.conf: { template: "host: ${{ var.db.host }}" } }')
  expect orch secret put password <<<hush-second
  orch_all 'var put db/host 10.0.0.4' 'secret rm unused' 'secret rekey'
  refused_all 'secret rm password' 'secret rm missing'
  eventually is_over reader
}

workflows() {
  [ "$old_format" -ge 2 ] || return 0
  expect submit --detach <<'END'
job: flaky
trigger: { variable: go }
steps:
  first: { retry: { attempts: 2, delay: 100ms }, run: 'echo n=9007199254740993 >>$ORCH_OUTPUT; test $ORCH_ATTEMPT != 1', outputs: [n] }
  cells: { needs: first, matrix: { i: "${{ 3 }}" }, max_parallel: 2, concurrency: one, run: 'test ${{ matrix.i }} != 1' }
  skipped: { needs: cells, run: 'true' }
  tidy: { needs: { cells: ended }, when: steps.first.status == "succeeded", run: 'echo ${{ steps.first.n }}' }
  slow: { timeout: 1s, run: exec sleep 1000 }
  nap: { gate: sleep, for: 1s }
  late: { gate: signal, timeout: 1s, else: skip }
---
job: follower
trigger: { event: failed, job: flaky }
steps: { batch: { job: once }, scale: { job: rolling, set: { replicas: 2 } } }
---
job: often
trigger: { cron: "* * * * *", overlap: skip }
command: [/bin/true]
END
  # Only 0.3.0 refuses a key without an effect.
  [ "$old_format" = 3 ] || expect submit --detach <<'END'
job: without-effect
trigger: { cron: "0 0 29 2 *" }
steps: { only: { run: 'true', max_parallel: 2 } }
END
  expect orch var put go 1
  eventually matches failed run_state flaky.1
  expect orch runs retry flaky.1 --detach
  # `orch run` would start each of them.
  csplit --quiet --suppress-matched --prefix workflow- "$JOBS/workflows.yaml" /^---/ '{*}'
  for name in workflow-*; do
    echo "project: $ORCH_PROJECT" >>"$name"
    expect api s1 /v1/jobs -H 'content-type: application/yaml' --data-binary "@$name"
  done
  for _ in 1 2 3; do expect orch runs start release --detach; done
  eventually orch runs approve release.1 approve --answer size=2
  eventually orch runs reject release.2 approve
  orch_all 'runs pause release.3' 'runs resume release.3' 'runs cancel release.3' 'runs hook nightly' \
    'runs start nightly --detach' 'runs start often --detach'
  eventually orch runs signal nightly.1 wait
  eventually matches succeeded run_state release.1
  refused_all 'runs approve release.1 approve --answer size=2' 'runs signal release.2 build' 'runs retry release.99' \
    'runs start rolling --detach'
  [ "$old_format" -ge 3 ] || return 0
  expect orch project set "$ORCH_PROJECT" --budget tokens=90000 --budget-period month
  expect orch run --detach "$JOBS/paid.yaml"
  eventually matches '.*running.*' states paid
}

# marathon METHOD PATH [BODY]
marathon() {
  curl -sS --fail-with-body --oauth2-bearer "$ORCH_TOKEN" -X "$1" --json "${3:-}" "http://$SERVER:8080/v2/$2"
}

imports() {
  [ "$old_format" -ge 2 ] || return 0
  local group=store-$old_format app='"cmd": "exec sleep 100000", "cpus": 0.1, "mem": 16, "disk": 16'
  expect marathon POST groups \
    "{ \"id\": \"/$group\", \"apps\": [{ \"id\": \"db\", $app }, { \"id\": \"api\", $app, \"dependencies\": [\"/$group/db\"] }] }"
  eventually marathon PUT "apps/$group/api" '{ "instances": 2 }'
  refused marathon POST apps "{ \"id\": \"/$group/db\", $app }"
  expect marathon DELETE "apps/$group/api?force=true"
  echo '[{ "name": "imported", "command": "echo", "disk": 256, "schedule": "R/2999-01-01T02:00:00Z/P1D" }]' >chronos.json
  expect orch migrate cron chronos.json
}

alerts_and_pools() {
  [ "$old_format" -ge 3 ] || return 0
  echo '{ groups: [{ name: own, interval: 1s, rules: [{ alert: Always, expr: vector(1) }] }] }' >own.yaml
  orch_all 'alert put own.yaml' 'alert disable CrashLoop' 'alert silence Always --for 24h --comment known' \
    "alert receiver put silent --webhook http://$SERVER:9/ --group-wait 1s"
  refused_all 'alert rm missing' 'alert receiver rm missing'
  without_project orch_all \
    "pool put spare-$old_format --class spare-$old_format --min 0 --max 3 --grow-after 1h --webhook http://$SERVER:9/"
}

topics() {
  [ "$old_format" -ge 3 ] || return 0
  expect orch topic create events --keep 7d
  expect submit --detach <<'END'
job: invoice
trigger: { topic: events }
steps: { write: { run: 'true' } }
END
  orch_all 'topic grant events --to shop --can subscribe' 'topic publish events one --key customer --id first' \
    'topic publish events one --id first' 'topic publish events two --subject events.paid' \
    'topic publish events three --delay 24h' "topic consume $ORCH_PROJECT/events --as invoices -p shop --count 1" \
    'topic create purged' 'topic publish purged one' 'topic purge purged --yes' 'topic rm purged --yes'
  refused_all 'topic publish missing one' "topic publish $ORCH_PROJECT/events four -p shop"
}

volumes() {
  [ "$old_format" -ge 3 ] || return 0
  local volume=files-$old_format keys=('replicas: 1' 'placement: { prefer: [{ node.name == n1: 100 }] }')
  expect submit < <(service filer 'touch data/file; exec sleep 100000' "${keys[@]}" "volumes: ['$volume:data']")
  refused submit --detach -p shop < <(service thief 'exec sleep 100000' "volumes: ['$volume:data']")
  [ "$old_format" -ge 4 ] || return 0
  local yes=--yes
  [ "$old_format" != 4 ] || yes=''
  refused_all "volume rm $volume $yes" "volume move $volume --to missing"
  orch_all "volume move $volume --to n2" "volume save $volume $volume.tar.gz" "volume rm $volume --node n1 $yes"
  expect submit < <(service filer 'exec sleep 100000' "${keys[@]}" "volumes: ['other-$volume:data']")
  orch_all 'stop filer --wait' "volume restore $volume $volume.tar.gz --node n1"
}

releases() {
  [ "$old_format" -ge 5 ] || return 0
  local keys=('replicas: 1' 'image: pushed:1' "${FAST[@]}" 'stop_signal: SIGKILL')
  at n1 docker save busybox:1 >pushed.tar
  expect orch image push pushed:1 --file pushed.tar
  for version in 1 2; do
    for name in left right; do
      printf '%s\n' --- "job: $name" "command: [sleep, '10000$version']" "${keys[@]}"
    done >pushed.yaml
    expect orch run pushed.yaml --atomic
  done
  expect orch release undo --yes
  refused_all 'image rm pushed:1' 'release undo 99 --yes'
}

# Work that the next release finds half done.
waiting_work() {
  local update='update: { min_healthy: 0s, deadline: 24h, canary: 1 }'
  expect submit < <(idle waiting 1 'replicas: 2' "$update")
  expect submit --detach < <(idle waiting 2 'replicas: 2' "$update")
  eventually needs_promotion waiting
  [ "$old_format" = 1 ] || expect orch runs start release --detach
}

continue_waiting_work() {
  eventually orch deploy promote waiting
  eventually is_over waiting
  orch_all 'rollback rolling --detach' 'restart web --detach' 'stop waiting huge --purge'
  [ "$old_format" != 2 ] || return 0
  eventually orch runs approve release.4 approve --answer size=3
  eventually matches succeeded run_state release.4
  orch_all 'runs retry flaky.1 --detach' 'stop often reader dependent'
}
