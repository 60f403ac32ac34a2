# shellcheck shell=bash
# An emulated Debian 12 with its own kernel, systemd, cgroup v2 and Docker, for the slow suites.
# Source it after lib.sh; never run it.

TIMEOUT=${TIMEOUT:-300}
export CARGO_TARGET_DIR
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}")
kept=$CARGO_TARGET_DIR/tmp/systemd-host
# The number changes with its contents.
disk=$kept/disk-2.img
work=$(mktemp -d)
machine=''
# Lines that precede each command on the machine.
GUEST=''
trap '[ -z "$machine" ] || kill "$machine" 2>/dev/null || true; rm -rf --one-file-system "$work"' EXIT

# Installs QEMU, and makes the disk unless it is kept.
prepare_machine() {
  need qemu-system-x86_64 qemu-system-x86
  need mke2fs e2fsprogs
  [ ! -e "$disk" ] || return 0
  need systemctl systemd
  need mmdebstrap mmdebstrap
  note 'installing Debian 12 on a disk (mmdebstrap)'
  local root=$work/root
  unshare --mount mmdebstrap --quiet --variant=apt --aptopt='Acquire::Check-Valid-Until "false"' \
    --include=linux-image-cloud-amd64,initramfs-tools,systemd-sysv,udev,dbus,docker.io,apparmor,busybox-static,procps,jq,curl,iproute2,nftables \
    bookworm "$root"
  echo host >"$root/etc/hostname"
  echo '127.0.0.1 localhost host' >"$root/etc/hosts"
  printf '/dev/vda / ext4 defaults\n/dev/vdb /mnt ext4 ro\n' >"$root/etc/fstab"
  # Runs a command for each line, and answers with its exit code and output.
  install /dev/stdin "$root/usr/local/bin/control" <<'END'
#!/bin/bash
exec 3<>/dev/virtio-ports/control
echo booted >&3
while read -r command <&3; do
  bash -ec "$(base64 -d <<<"$command")" >/run/printed 2>&1 </dev/null 3>&-
  echo "$? $(base64 -w 0 /run/printed)" >&3
done
END
  printf '[Unit]\nAfter=docker.service\n[Service]\nUser=root\nExecStart=/usr/local/bin/control\nRestart=always\n' \
    >"$root/etc/systemd/system/control.service"
  systemctl --quiet --root "$root" add-wants multi-user.target control.service
  systemctl --quiet --root "$root" mask apt-daily.timer apt-daily-upgrade.timer
  mkdir -p "$kept"
  cp "$root"/boot/vmlinuz-* "$kept/kernel"
  cp "$root"/boot/initrd.img-* "$kept/initrd"
  mke2fs -q -t ext4 -d "$root" "$work/disk.img" 8G >/dev/null
  mv "$work/disk.img" "$disk"
}

# start_machine DIRECTORY [OPTION…] : with these files in /mnt, and more options of QEMU. Its engine has
# the image busybox:1.
start_machine() {
  mke2fs -q -t ext4 -d "$1" "$work/files.img" 1G >/dev/null
  mkfifo "$work"/control.{in,out}
  exec 3<>"$work/control.in" 4<>"$work/control.out"
  qemu-system-x86_64 -accel tcg -smp 2 -m 1536 -nodefaults -display none -serial "file:$kept/console.log" \
    -kernel "$kept/kernel" -initrd "$kept/initrd" -append 'root=/dev/vda console=ttyS0 quiet mitigations=off' \
    -drive "file=$disk,format=raw,if=virtio,snapshot=on" -drive "file=$work/files.img,format=raw,if=virtio" \
    -device virtio-rng-pci -device virtio-serial-pci -chardev "pipe,id=control,path=$work/control" \
    -device virtserialport,chardev=control,name=control "${@:2}" &
  machine=$!
  wait_for_boot
  must 'mkdir -p /var/tmp/image/bin; cd /var/tmp/image; cp /bin/busybox bin; chroot . /bin/busybox --install -s /bin
    tar -c . | docker import - busybox:1'
}

wait_for_boot() {
  local line
  read -r -t $((2 * TIMEOUT)) line <&4 && [ "$line" = booted ] && return 0
  fail 'the machine has not booted' "$(tail -n 20 "$kept/console.log")"
}

# on COMMAND : runs it on the machine; sets `printed`.
on() {
  local code
  base64 -w 0 <<<"$GUEST$1" >&3
  echo >&3
  read -r -t "$TIMEOUT" code printed <&4 || fail "no answer to: $1"
  printed=$(base64 -d <<<"$printed")
  return "$code"
}

prints() { on "$2" && grep -qE -- "$1" <<<"$printed"; }

# says PATTERN COMMAND : it succeeds, and prints that. `soon` waits for it.
says() {
  prints "$@" && return 0
  local found=$printed
  on 'orch ps --all || true; journalctl -n 30 -u "orch*"' || true
  fail "expected '$1' of: $2" "$found" "$printed"
}
soon() {
  local end=$((SECONDS + TIMEOUT))
  until prints "$@"; do
    [ "$SECONDS" -lt "$end" ] || { says "$@" && return 0; }
    sleep 2
  done
}
must() { says '' "$1"; }
