# shellcheck shell=bash
# Engines of other Debian releases for the tests: unpacked, not installed. Source it after
# lib.sh; it needs root.

ENGINES=$(realpath -m "${CARGO_TARGET_DIR:-target}/tmp/engines")

# unpack_packages SUITE DIRECTORY PACKAGE… : into DIRECTORY/files, with lists of its own, so that the
# machine's apt stays as it is.
unpack_packages() {
  local suite=$1 top=$2 mirror package
  shift 2
  need patchelf patchelf
  need iptables iptables
  # shellcheck disable=SC2016 # apt expands it
  mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sort | sed -n 1p)
  rm -rf "$top"
  mkdir -p "$top"/apt/{lists/partial,archives/partial} "$top/bin"
  echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $suite main" >"$top/apt/list"
  cat >"$top/apt/config" <<END
Dir::Etc::sourcelist "$top/apt/list"; Dir::Etc::sourceparts "-"; Dir::Cache "$top/apt";
Dir::State::lists "$top/apt/lists"; Dir::State::status "/dev/null"; APT::Sandbox::User "root";
END
  (cd "$top/apt" && apt-get -c config update && apt-get -c config download "$@") >"$top/log" 2>&1 ||
    fail "the packages of Debian $suite could not be downloaded" "$(tail -n 5 "$top/log")"
  for package in "$top"/apt/*.deb; do dpkg-deb --extract "$package" "$top/files"; done
  rm -rf "$top/apt"
}

# link_programs DIRECTORY PROGRAM… : into DIRECTORY/bin.
link_programs() {
  local program
  for program in "${@:2}"; do
    ln -s "$(find "$1"/files/usr/{bin,sbin,libexec,lib} -name "$program" -type f -print -quit 2>/dev/null)" "$1/bin/$program"
  done
}

# use_own_libraries DIRECTORY PROGRAM… : they need their release's C library, also when they execute
# themselves.
use_own_libraries() {
  local libraries program
  libraries=$1/files/usr/lib/$(uname -m)-linux-gnu
  for program in "${@:2}"; do
    patchelf --set-interpreter "$(echo "$libraries"/ld-linux-*.so.*)" --force-rpath --set-rpath "$libraries" \
      "$(realpath "$1/bin/$program")"
  done
}

# unpack_docker SUITE
unpack_docker() {
  local top=$ENGINES/$1 init=tini-static
  [ ! -e "$top/complete" ] || [ ! -e "$top/bin/docker-buildx" ] || return 0
  note "unpacking the Docker engine of Debian $1"
  [ "$1" != trixie ] || init=tini
  unpack_packages "$1" "$top" docker.io docker-cli docker-buildx containerd runc "$init" libc6 libseccomp2
  link_programs "$top" docker docker-buildx dockerd docker-proxy containerd containerd-shim-runc-v2 runc
  ln -s "$top/files/usr/bin/tini-static" "$top/bin/docker-init"
  use_own_libraries "$top" runc
  touch "$top/complete"
}

# Podman 5 of Debian 13, with its name server and its init program.
PODMAN=$ENGINES/podman
unpack_podman() {
  [ ! -e "$PODMAN/complete" ] || return 0
  note 'unpacking Podman of Debian trixie'
  unpack_packages trixie "$PODMAN" podman conmon runc netavark aardvark-dns catatonit \
    libc6 libgcc-s1 libseccomp2 libgpgme11t64 libassuan9 libgpg-error0 libsqlite3-0 libsubid5 libaudit1 \
    libcap-ng0 libselinux1 libsemanage2 libsepol2 libbz2-1.0 libbsd0 libmd0 libcrypt1 libpam0g libacl1 \
    libattr1 libglib2.0-0t64 libatomic1 libpcre2-8-0 libsystemd0 libcap2
  link_programs "$PODMAN" podman conmon runc netavark aardvark-dns catatonit
  use_own_libraries "$PODMAN" podman conmon runc netavark aardvark-dns
  touch "$PODMAN/complete"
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
