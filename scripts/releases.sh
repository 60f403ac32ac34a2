# shellcheck shell=bash
# The programs of earlier releases, for the slow suites. Source it after lib.sh; never run it.

declare -A COMMITS=([0.1.0]=999dfa6 [0.2.0]=66f4aa1 [0.3.0]=e2849b2b [0.4.0]=bdcb7509 [0.5.0]=7c3c8f18)

# need_release RELEASE|COMMIT : sets OLD_COMMIT, and OLD_PROGRAM to its static debug build. That is
# built once, without the flags and lints of scripts/test, and kept in the user's cache.
need_release() {
  local cache=${XDG_CACHE_HOME:-$HOME/.cache}/orch-releases build
  build=$(realpath -m "${CARGO_TARGET_DIR:-target}/tmp/releases")
  OLD_COMMIT=$(git rev-parse --quiet --verify "${COMMITS[$1]:-$1}^{commit}") ||
    fail "$1: no such release or commit" \
      "Releases: ${!COMMITS[*]}. In a shallow clone, run:  git fetch --unshallow"
  OLD_PROGRAM=$cache/$OLD_COMMIT-static
  [ ! -x "$OLD_PROGRAM" ] || return 0
  mkdir -p "$cache"
  (
    flock 9
    [ ! -x "$OLD_PROGRAM" ] || exit 0
    rm -rf "$cache/source"
    # The releases share their compiled libraries, so each file has to be newer than the last build.
    git archive --prefix=source/ "$OLD_COMMIT" | tar --touch -x -C "$cache"
    cd "$cache/source" || exit
    unset RUSTFLAGS RUSTC_WORKSPACE_WRAPPER
    # Without optimization, a new backup takes minutes to derive its key.
    CARGO_TARGET_DIR=$build CARGO_PROFILE_DEV_DEBUG=0 CARGO_INCREMENTAL=0 \
      cargo rustc --locked --bin orch --config profile.dev.package.scrypt.opt-level=2 \
      -- -C target-feature=+crt-static -C strip=symbols
    cp "$build/debug/orch" orch
    mv orch "$OLD_PROGRAM"
    rm -rf "$cache/source"
  ) 9>"$cache/lock"
}
