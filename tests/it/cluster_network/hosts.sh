# shellcheck shell=bash disable=SC2016 # other shells expand these
# A secure cluster whose nodes are namespaces, each with its own Docker engine. The script's own
# namespace has the server, and the bridge between the nodes. Source it after lib.sh.

TIMEOUT=${TIMEOUT:-60}
SERVER=192.0.2.1
# By node or job: the PID that keeps a host's namespaces, those of its programs, and so on.
declare -A hosts engines agents host_addresses nodes

# --- the script's namespaces and phases ---

is_isolated() { [ $$ = 1 ] && [ -n "${HOSTS_DIR:-}" ]; }

remove_hosts() {
  local container
  jobs -p | xargs -r kill -KILL 2>/dev/null || true
  wait
  # Control groups outlive the namespaces.
  for container in "$1"/*-engine/containers/*; do
    rmdir /sys/fs/cgroup/{,*/}*/"${container##*/}" 2>/dev/null || true
  done
  rm -rf --one-file-system "$1"
}

# Runs this script again in new namespaces. All its processes, mounts and devices end with them.
run_isolated() (
  [ -x "${ORCH:-}" ] || fail 'ORCH is not the path of a program'
  need_static_busybox
  need nft nftables
  need tcpdump tcpdump
  need jq jq
  directory=$(mktemp -d /tmp/orch-hosts-XXXXXX)
  trap 'remove_hosts "$directory"' EXIT
  trap 'exit 130' INT TERM
  env -i PATH="$PATH" HOME="$directory" TMPDIR="$directory" HOSTS_DIR="$directory" TIMEOUT="$TIMEOUT" \
    ORCH="$(realpath "$ORCH")" CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-}" \
    setpriv --pdeathsig KILL unshare --net --pid --fork --kill-child --mount-proc "$SCRIPT" "$@" &
  wait $!
)

show_hosts() {
  local node
  timeout 10 "$ORCH" ps --all
  timeout 10 "$ORCH" network status
  for node in "${!hosts[@]}"; do
    step "$node"
    at "$node" sh -c 'ip -brief address; ip route; iptables -S DOCKER-USER; nft list table ip orch'
  done
  tail -n 3 ./*-engine.log
  tail -n 20 s?.log ./*-agent.log
  # The emulated host of scripts/machine.sh.
  [ -z "${machine:-}" ] || { on 'uptime; ps -eo stat,etime,args; journalctl -n 40 -u "orch*"' && echo "${printed:-}"; }
}

# run_phases FUNCTION… : stops at the first that fails, and shows the state of all hosts.
run_phases() {
  is_isolated || fail 'phases change the network; call run_isolated first'
  cd "$HOSTS_DIR" || exit
  set -E
  trap 'warn "${BASH_SOURCE[0]##*/}:$LINENO: $BASH_COMMAND"' ERR
  trap 'warn "phase $phase has failed"; show_hosts >&2 || true' EXIT
  local began
  for phase in "$@"; do
    began=$SECONDS
    "$phase"
    good "$phase ($((SECONDS - began))s)"
  done
  trap - EXIT
  good 'all phases have passed'
}

# expect COMMAND… : it succeeds. `eventually` waits for that.
expect() {
  local output
  output=$(trap - ERR && "$@" 2>&1) || fail "line ${BASH_LINENO[0]}: $*" "$output"
}
eventually() {
  local output pause=1 end=$((SECONDS + TIMEOUT))
  until output=$(trap - ERR && "$@" 2>&1); do
    [ "$SECONDS" -lt "$end" ] || fail "line ${BASH_LINENO[0]}: timed out waiting for: $*" "$output"
    sleep "${POLL_INTERVAL:-0.$pause}"
    [ "$pause" -ge 5 ] || pause=$((pause + 1))
  done
}

# matches PATTERN COMMAND… : it succeeds, and the pattern is all of its output.
matches() {
  local output code=0
  output=$("${@:2}") || code=$?
  echo "$output"
  [[ $code = 0 && $output =~ ^($1)$ ]]
}

# --- hosts ---

orch() { timeout $((2 * TIMEOUT)) "$ORCH" "$@"; }

# at NODE COMMAND…
at() { nsenter --target "${hosts[$1]}" --net --mount "${@:2}"; }

# spawn NODE NAME COMMAND… : in the background, with a log.
spawn() { nsenter --target "${hosts[$1]}" --net --mount "${@:3}" >>"$1-$2.log" 2>&1 & }

# end SIGNAL PID
end() {
  disown "$2"
  kill "-$1" "$2"
  eventually test ! -e "/proc/$2"
}

# start_server NODE_TIMEOUT
start_server() {
  "$ORCH" server --name s1 --data-dir s1 --api-addr $SERVER:7400 --rpc-addr $SERVER:7401 \
    --node-timeout "$1" >>s1.log 2>&1 &
  server=$!
  eventually test -s s1/admin.token
  ORCH_TOKEN=$(<s1/admin.token)
  export ORCH_TOKEN ORCH_ADDR=https://$SERVER:7400 ORCH_CACERT=$HOSTS_DIR/s1/ca.pem
  eventually orch node ls
}

stop_server() { end TERM "$server"; }

# set_address NODE ADDRESS
set_address() {
  host_addresses[$1]=$2
  at "$1" sh -ec "ip -4 address flush dev wire; ip address add $2/24 dev wire; ip route add default via $SERVER"
}

# On n1, only the kernel forwards published ports. n2 has IPv6.
start_engine() {
  local flags=()
  [ "$1" != n1 ] || flags=(--userland-proxy=false)
  [ "$1" != n2 ] || flags=(--ipv6 --fixed-cidr-v6 fd00:d::/64 --ip6tables --experimental)
  spawn "$1" engine dockerd --data-root "$HOSTS_DIR/$1-engine" "${flags[@]}"
  engines[$1]=$!
}

stop_engine() { end TERM "${engines[$1]}"; }

boot_host() {
  unshare --net --mount sh -ec 'mount -t tmpfs run /run; exec sleep infinity' &
  hosts[$1]=$!
  eventually grep -x sleep "/proc/$!/comm"
  # Packets cross the bridge one by one, as on a real wire.
  ip link add "to-$1" type veth peer name wire gso_max_segs 1 netns $!
  ip link set "to-$1" master switch up
  # The engine only sets this policy where forwarding was off, and a namespace may inherit it on.
  at "$1" sh -ec 'ip link set lo up; ip link set wire up; iptables -P FORWARD DROP'
  set_address "$1" "192.0.2.1${1#n}"
  start_engine "$1"
}

# start_agent NODE [FLAG…] : n3 has a proxy.
start_agent() {
  local flags=("${@:2}")
  [ "$1" != n3 ] || flags+=(--proxy --proxy-token "$proxy_token")
  spawn "$1" agent "$ORCH" agent --name "$1" --data-dir "$HOSTS_DIR/$1" --join $SERVER:7401 \
    --token "$agent_token" --runtime docker --cpu 4 --address "${host_addresses[$1]}" "${flags[@]}"
  agents[$1]=$!
}

stop_agent() { end TERM "${agents[$1]}"; }

node_state() { orch node ls -o json | jq -r ".[] | select(.name == \"$1\") | .state"; }

# start_hosts NODE… : each with an engine that has the image busybox:1.
start_hosts() {
  local node
  # Neither this machine's engine nor its name server is used.
  echo "nameserver $SERVER" >resolv.conf
  mount --bind resolv.conf /etc/resolv.conf
  mount -t tmpfs run /run
  [ ! -d /etc/docker ] || mount -t tmpfs docker /etc/docker
  ip link set lo up
  ip link add switch address 02:00:00:00:00:01 up type bridge
  ip address add $SERVER/24 dev switch
  nft 'add table bridge faults; add chain bridge faults wire { type filter hook prerouting priority -200; }'
  for node; do boot_host "$node"; done
  install -D /bin/busybox image/bin/busybox
  chroot image /bin/busybox --install -s /bin
  for node; do
    eventually at "$node" docker version
    tar -C image -c . | expect at "$node" docker import - busybox:1
  done
}

# import_nginx NODE : the image nginx:1, with busybox and this machine's nginx.
import_nginx() {
  local program
  program=$(command -v nginx)
  cp -a image nginx
  install -D "$program" nginx/bin/nginx
  ldd "$program" | grep -o '/[^ ]*' | xargs cp --dereference --parents --target-directory nginx
  install -D /dev/stdin nginx/etc/passwd <<<'root:x:0:0::/:/bin/sh'
  install -D /dev/stdin nginx/etc/group <<<'root:x:0:'
  mkdir -p nginx/var/lib/nginx
  tar -C nginx -c . | expect at "$1" docker import - nginx:1
}

# start_cluster NODE…
start_cluster() {
  local node
  start_hosts "$@"
  start_server 10m
  agent_token=$(orch token join --role agent --quiet)
  proxy_token=$(orch token join --role proxy --quiet)
  for node; do start_agent "$node"; done
  for node; do eventually matches ready node_state "$node"; done
}

# drop MATCH : the bridge drops these packets silently, until `repair_wire`.
drop() { nft "add rule bridge faults wire $1 drop"; }
repair_wire() { nft flush chain bridge faults wire; }

# tunnel NODE FIELD : of `orch network status`.
tunnel() { orch network status -o json | jq -er ".items[] | select(.node == \"$1\") | .$2"; }

# has_other_key NODE KEY
has_other_key() {
  local key
  key=$(tunnel "$1" public_key) && [ "$key" != "$2" ]
}

# --- replicas ---

# job PROJECT/NAME NODE [KEY…] : prints a job file. Port 7 echoes. Port 80 has the node's name at /,
# the caller's address at /cgi-bin/caller, and 1 MiB at /large.
job() {
  nodes[${1#*/}]=$2
  printf '%s\n' --- "job: ${1#*/}" "project: ${1%/*}" "placement: { require: [node.name == $2] }" "${@:3}"
  [[ $* == *ports:* ]] || echo 'shutdown_delay: 0s'
  cat <<'END'
replicas: 1
image: busybox:1
pull_policy: never
stop_signal: SIGKILL
command:
  - sh
  - -ec
  - |
    mkdir -p /www/cgi-bin; cd /www
    echo $ORCH_NODE >index.html
    head -c 1048576 /dev/zero >large
    printf '#!/bin/sh\necho; echo $REMOTE_ADDR\n' >cgi-bin/caller; chmod +x cgi-bin/caller
    nc -ll -p 7 -e cat &
    exec httpd -f -p 0.0.0.0:80
END
}

address() { orch network ls -o json | jq -er "first(.[].members[] | select(.job == \"$1\") | .address)"; }

# From the engine, so that it works without the server and the agent.
container() { at "${nodes[$1]}" docker ps --quiet --filter "name=^orch-$1-" | grep .; }

# inside JOB COMMAND… : with the files and the network of its container, and with all capabilities.
inside() {
  local pid
  pid=$(at "${nodes[$1]}" docker inspect --format '{{.State.Pid}}' "$(container "$1")") &&
    nsenter --target "$pid" --net --mount /bin/busybox "${@:2}"
}

# get JOB HOST[/PATH]
get() { inside "$1" timeout 10 wget -q -O - "http://$2"; }
gets_large() { [ "$(get "$1" "$2/large" | wc -c)" = 1048576 ]; }

# resolve JOB NAME
resolve() { inside "$1" nslookup -type=a "$2" | awk '/^Name:/ { getline; print $2 }'; }

pings_received() { inside "$1" awk '/^Icmp: [0-9]/ { print $10 }' /proc/1/net/snmp; }

# is_closed JOB JOB : no connection, and no packet arrives in this one direction either.
is_closed() {
  local to before
  to=$(address "$2") && before=$(pings_received "$2") &&
    matches '' inside "$1" sh -c "ping -c 1 -W 1 $to >/dev/null & timeout 1 wget -q -O - http://$to; wait" &&
    matches "$before" pings_received "$2"
}

# connect JOB HOST : opens the one TCP connection that `expect_connection` sends a line through.
connect() {
  rm -f sent echoed
  mkfifo sent
  exec 7<>sent
  inside "$1" nc "$2" 7 <sent >echoed 2>&1 || true &
  expect_connection
}
expect_connection() {
  local line=$EPOCHREALTIME
  echo "$line" >&7
  eventually matches "$line" tail -n 1 echoed
}
