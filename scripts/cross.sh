# shellcheck shell=bash disable=SC2034 # variables are used by the scripts that source this
# Prepares builds for other platforms than this machine's. Source it after lib.sh; never run it.

ARM64=aarch64-unknown-linux-gnu
MACOS=aarch64-apple-darwin
CROSS_TOOLS=$(realpath -m "${CARGO_TARGET_DIR:-target}/tmp/cross")

# use_target TARGET : installs its compilers, and makes build_static build for it.
use_target() {
  need_build_tools
  case $1 in
    "$ARM64")
      need aarch64-linux-gnu-gcc gcc-aarch64-linux-gnu
      [ -e /usr/aarch64-linux-gnu/lib/libc.a ] || install_packages libc6-dev-arm64-cross ||
        fail 'the C library for arm64 is missing' 'Run as root:  apt-get install libc6-dev-arm64-cross'
      export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
      ;;
    "$MACOS")
      # Zig has the headers and the symbols of macOS's C library.
      need_python_packages "$CROSS_TOOLS/zig" ziglang==0.17.1 cargo-zigbuild==0.24.1
      PATH=$CROSS_TOOLS/zig/bin:$PATH
      BUILD_CARGO=cargo-zigbuild
      write_framework Security security-framework-sys
      write_framework CoreFoundation core-foundation-sys
      export RUSTFLAGS="${RUSTFLAGS-} -Lframework=$CROSS_TOOLS/frameworks"
      ;;
  esac
  [ -d "$(rustc --print target-libdir --target "$1")" ] || rustup target add "$1" ||
    fail "Rust's standard library for $1 is missing" "Install Rust with rustup, and run:  rustup target add $1"
  BUILD_TARGET=$1
}

# write_framework NAME CRATE : what the linker needs of a framework of macOS, which is its place and
# its symbols. They are those that the crate declares.
write_framework() {
  local source symbols directory=$CROSS_TOOLS/frameworks/$1.framework
  need jq jq
  source=$(cargo metadata --locked --format-version 1 --filter-platform "$MACOS" |
    jq -r --arg name "$2" '.packages[] | select(.name == $name) | .manifest_path | rtrimstr("Cargo.toml")')
  symbols=$(grep -rhoP --include '*.rs' '^\s+pub (fn|static( mut)?) \K\w+' "${source}src" | sort -u | sed 's/^/_/' | paste -sd ,)
  mkdir -p "$directory"
  cat >"$directory/$1.tbd" <<END
--- !tapi-tbd
tbd-version: 4
targets: [ arm64-macos ]
install-name: '/System/Library/Frameworks/$1.framework/Versions/A/$1'
exports:
  - targets: [ arm64-macos ]
    symbols: [ $symbols ]
...
END
}
