# shellcheck shell=bash
# Docker engines of other Debian releases for the tests: unpacked, not installed. Source it after
# lib.sh; it needs root.

ENGINES=$(realpath -m "${CARGO_TARGET_DIR:-target}/tmp/engines")

# unpack_docker SUITE : with lists of its own, so that the machine's apt stays as it is.
unpack_docker() {
  local top=$ENGINES/$1 mirror package program init=tini-static
  [ ! -e "$top/complete" ] || return 0
  need patchelf patchelf
  need iptables iptables
  note "unpacking the Docker engine of Debian $1"
  # shellcheck disable=SC2016 # apt expands it
  mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sort | sed -n 1p)
  rm -rf "$top"
  mkdir -p "$top"/apt/{lists/partial,archives/partial} "$top/bin"
  echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $1 main" >"$top/apt/list"
  cat >"$top/apt/config" <<END
Dir::Etc::sourcelist "$top/apt/list"; Dir::Etc::sourceparts "-"; Dir::Cache "$top/apt";
Dir::State::lists "$top/apt/lists"; Dir::State::status "/dev/null"; APT::Sandbox::User "root";
END
  [ "$1" != trixie ] || init=tini
  (
    cd "$top/apt" && apt-get -c config update &&
      apt-get -c config download docker.io docker-cli containerd runc "$init" libc6 libseccomp2
  ) >"$top/log" 2>&1 || fail "the packages of Debian $1 could not be downloaded" "$(tail -n 5 "$top/log")"
  for package in "$top"/apt/*.deb; do dpkg-deb --extract "$package" "$top/files"; done
  for program in docker dockerd docker-proxy containerd containerd-shim-runc-v2 runc; do
    ln -s "$(find "$top"/files/usr/{bin,sbin,libexec} -name $program -type f -print -quit 2>/dev/null)" "$top/bin/$program"
  done
  ln -s "$top/files/usr/bin/tini-static" "$top/bin/docker-init"
  # runc needs its release's C library, also when it executes itself.
  local libraries
  libraries=$top/files/usr/lib/$(uname -m)-linux-gnu
  patchelf --set-interpreter "$(echo "$libraries"/ld-linux-*.so.*)" --force-rpath --set-rpath "$libraries" \
    "$(realpath "$top/bin/runc")"
  rm -rf "$top/apt"
  touch "$top/complete"
}

# use_docker SUITE classic|containerd : from now on, `docker` and `dockerd` are these, and each
# engine that is started has this image store.
use_docker() {
  local top=$ENGINES/$1 is_on=false
  unpack_docker "$1"
  [ "$2" = classic ] || is_on=true
  mkdir -p "$top/$2"
  echo "{ \"features\": { \"containerd-snapshotter\": $is_on } }" >"$top/$2/daemon.json"
  # With its small heap, the engine would collect garbage all the time.
  printf '#!/bin/sh\nGOGC=400 exec "%s" --config-file "%s" "$@"\n' "$top/bin/dockerd" "$top/$2/daemon.json" >"$top/$2/dockerd"
  chmod +x "$top/$2/dockerd"
  PATH=$top/$2:$top/bin:$PATH
  # Not the data of the machine's own engine, which a newer one would convert.
  # shellcheck disable=SC2034 # for engine_start
  ENGINE_DATA=/var/tmp/orch-engine-$1-$2
}

# One engine serves all tests that run at a time, and each of its answers takes many turns of dockerd
# and containerd. So they go first: each thread, and their sessions if the kernel shares by session.
prefer_engine() {
  local children process
  read -ra children <<<"$(cat "/proc/$ENGINE_PID"/task/*/children 2>/dev/null)"
  for process in "$ENGINE_PID" "${children[@]}"; do
    {
      (cd "/proc/$process/task" && renice --priority -5 --pid [0-9]*) >/dev/null
      echo -5 >"/proc/$process/autogroup"
    } 2>/dev/null || true
  done
}

# An engine with the tests' images: that of Debian 13, unless one runs already.
need_test_engine() {
  [ "$(id -u)" != 0 ] || engine_answers || use_docker trixie containerd
  engine_start || fail "no Docker engine is available: $ENGINE_PROBLEM" \
    'Install one (as root: apt-get install docker.io), start it, and run this again.'
  [ -z "$ENGINE_PID" ] || prefer_engine
  make_image orch-test-busybox:latest
  make_image orch-hello:1
}
