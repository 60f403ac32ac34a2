# shellcheck shell=bash disable=SC2034,SC2154 # shares variables with hosts.sh and the caller
# Servers and agents of any release, on the hosts of hosts.sh. Source it after that.

server_names=(s1 s2 s3)
node_timeout=2m
# `http` in a cluster without certificates, which is the only kind that release 0.1.0 has.
scheme=https
declare -A servers

version_of() { "$1" --version | cut -d ' ' -f 2; }

# has_flag PROGRAM COMMAND FLAG
has_flag() { [[ $("$1" "$2" --help) = *"$3"* ]]; }

# all_servers PORT [SCHEME]
all_servers() {
  local name
  for name in "${server_names[@]}"; do echo "${2:-}192.0.2.${name#s}:$1"; done | paste -sd ,
}

# api SERVER PATH [OPTION…] : with options of curl.
api() {
  local login=()
  [ $scheme = http ] || login=(--cacert s1/ca.pem --oauth2-bearer "$(<s1/admin.token)")
  curl -sS --fail-with-body --max-time "$TIMEOUT" "${login[@]}" "${@:3}" "$scheme://192.0.2.${1#s}:7400$2"
}

# log_in : as the administrator of s1.
log_in() {
  ORCH_ADDR=$(all_servers 7400 $scheme://)
  export ORCH_ADDR
  [ $scheme = https ] || return 0
  eventually test -s s1/admin.token
  ORCH_TOKEN=$(<s1/admin.token)
  export ORCH_TOKEN ORCH_CACERT=$HOSTS_DIR/s1/ca.pem
}

# without_project COMMAND…
without_project() (
  unset ORCH_PROJECT
  "$@"
)

# join_flag ROLE
join_flag() { [ $scheme = http ] || echo "--token=$(orch token join --role "$1" --quiet)"; }

# spawn_server SERVER PROGRAM [FLAG…] : empty flags are left out.
spawn_server() {
  local host=192.0.2.${1#s} flags
  read -ra flags <<<"${*:3}"
  [ $scheme = https ] || flags+=(--insecure)
  ! has_flag "$2" server --marathon-addr || flags+=(--marathon-addr "$host:8080")
  ! has_flag "$2" server --mesos-addr || flags+=(--mesos-addr "$host:5050" --mesos-anonymous admin)
  "$2" server --name "$1" --data-dir "$HOSTS_DIR/$1" --api-addr "$host:7400" --rpc-addr "$host:7401" \
    --zk-addr "$host:2181" --node-timeout "$node_timeout" "${flags[@]}" >>"$1.log" 2>&1 &
  servers[$1]=$!
}

# run_server SERVER PROGRAM [FLAG…]
run_server() {
  spawn_server "$@"
  eventually api "$1" /readyz
}

# run_agent NODE PROGRAM [FLAG…] : on a host of hosts.sh, or else beside the servers without an engine.
run_agent() {
  local flags
  read -ra flags <<<"${*:3}"
  flags+=(--name "$1" --data-dir "$HOSTS_DIR/$1" --join "$(all_servers 7401)" --cpu 8)
  [ $scheme = https ] || flags+=(--insecure)
  if [ -n "${hosts[$1]:-}" ]; then
    spawn "$1" agent "$2" agent "${flags[@]}" --address "${host_addresses[$1]}" \
      --volume-root "$HOSTS_DIR/targets" --volume-root /srv
  else
    "$2" agent "${flags[@]}" --address "$SERVER" --runtime process >>"$1-agent.log" 2>&1 &
  fi
  agents[$1]=$!
  eventually matches "ready $(version_of "$2")" node_version "$1"
}

# run_proxy PROGRAM [FLAG…] : p1, beside the servers.
run_proxy() {
  "$1" proxy --name p1 --data-dir "$HOSTS_DIR/p1" --join "$(all_servers 7401)" --proxy-addr "$SERVER" "${@:2}" \
    >>p1.log 2>&1 &
  proxy=$!
  eventually matches '.*"p1".*' api s1 /v1/proxies
}

node_version() { orch node ls -o json | jq -r ".[] | select(.name == \"$1\") | \"\\(.state) \\(.version)\""; }
with_role() { orch server ls -o json | jq -r "map(select(.reachable and .role == \"$1\") | .name) | sort | join(\" \")"; }
transfer_to() { orch server transfer --to "$1" && matches "$1" with_role leader; }

# newest_format SERVER : that its program supports.
newest_format() { api "$1" /v1/servers | jq -e ".items[] | select(.name == \"$1\") | .format"; }

# Prints the format if all servers have the same one, and the same checksum at the same index.
common_format() {
  local name
  for name in "${server_names[@]}"; do api "$name" /v1/servers/self/checksum; done |
    jq -cs 'map({applied_index, checksum, format}) | unique | if length == 1 and .[0].checksum then .[0].format else . end'
}

# start_old_cluster PROGRAM NODE… : of `server_names` and these nodes. Sets `old_format`.
start_old_cluster() {
  local name
  start_hosts "${@:2}"
  mkdir targets
  has_flag "$1" agent --token || scheme=http
  run_server s1 "$1"
  log_in
  for name in "${server_names[@]:1}"; do
    ip address add "192.0.2.${name#s}/24" dev switch
    run_server "$name" "$1" --join "$SERVER:7401" "$(join_flag server)"
  done
  [ ${#server_names[@]} = 1 ] || eventually matches 's. s.' with_role follower
  for name in "${@:2}"; do run_agent "$name" "$1" "$(join_flag agent)"; done
  old_format=$(newest_format s1)
  eventually matches "$old_format" common_format
  export ORCH_PROJECT=shop
  [ "$old_format" = 1 ] || expect orch project create shop
}

# expect_equal_states FORMAT : the clients of workloads.sh wait meanwhile.
expect_equal_states() {
  touch paused
  eventually matches "$1" common_format
  rm paused
}

expect_no_panic() { expect matches '' sed -n /panicked/p ./*.log; }

# isolate ARGUMENT… : installs what the workloads need, and runs the script again in its namespaces.
isolate() {
  need curl curl
  need git git
  need_python_packages "$PYTHON_DIR" kazoo==2.11.0 mesoshttp==0.4.2
  run_isolated "$@"
}
