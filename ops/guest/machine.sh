# shellcheck shell=bash
# The virtual machine, as the host sees it.

HOST=10.0.2.2
GUEST=10.0.2.15

# Sets up the new namespaces: one link to the guest, no default route and no name server.
isolate() {
  mount -t tmpfs tmpfs /run
  echo 'nameserver 127.0.0.1' >"$WORK/resolv.conf"
  # A link into /run has just lost its target.
  if [ -e /etc/resolv.conf ]; then mount --bind "$WORK/resolv.conf" /etc/resolv.conf; fi
  ip link set lo up
  ip tuntap add tap0 mode tap
  ip address add "$HOST/24" dev tap0
  ip link set tap0 up
}

# Starts the guest, with a copy of $PAYLOAD at /work. Writes to its disks are discarded.
boot() {
  cp -r --parents docs Dockerfile .dockerignore LICENSE ops/{docker,guest,packaging} "$PAYLOAD"
  ssh-keygen -q -t ed25519 -N '' -f "$WORK/key"
  cp "$WORK/key.pub" "$PAYLOAD/authorized_keys"
  eatmydata mkfs.ext4 -q -d "$PAYLOAD" "$WORK/payload.disk" 4G
  # Emulation works on any host. With -icount, the guest's clock follows the instructions that it
  # has run, so that a slow or busy host causes no timeouts inside.
  # With norandmaps, qemu reuses the code that it has translated for an earlier process.
  qemu-system-x86_64 -accel tcg -icount shift=1,sleep=on -cpu Westmere -m 4096 \
    -nodefaults -display none -serial "file:$LOGS/console.log" \
    -kernel "$DISK/vmlinuz" -initrd "$DISK/initrd.img" \
    -append 'root=/dev/vda rw console=ttyS0 net.ifnames=0 norandmaps mitigations=off apparmor=0 selinux=0 quiet' \
    -drive "file=$DISK/disk,format=raw,if=virtio,snapshot=on" \
    -drive "file=$WORK/payload.disk,format=raw,if=virtio,snapshot=on" \
    -nic tap,ifname=tap0,script=no,downscript=no,model=virtio-net-pci -device virtio-rng-pci &
  MACHINE=$!
  eventually is_up_or_gone
  remote true
}

is_up_or_gone() {
  ! kill -0 "$MACHINE" || remote true
}

reboot_guest() {
  local before
  before=$(remote cat /proc/sys/kernel/random/boot_id)
  remote systemctl reboot || true
  eventually remote grep -v "$before" /proc/sys/kernel/random/boot_id
}

# guest FUNCTION [WORD...]: runs a function of the stage in the guest, whose seconds last longer.
guest() {
  remote "cd /work; source ops/guest/common.sh; source ops/guest/stages/$STAGE.sh
    export THIRD_PARTY_NOTICES=/work/notices; PATIENCE=90; set -x; $*"
}

remote() {
  ssh -F none -i "$WORK/key" -o BatchMode=yes -o ConnectTimeout=120 -o ServerAliveInterval=120 \
    -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o LogLevel=error \
    -o KexAlgorithms=curve25519-sha256 "root@$GUEST" "$@"
}

collect_logs() {
  remote journalctl --no-pager >"$LOGS/journal.log"
  remote 'find /var/log/pods -name "*.log" -exec tail -v -n 500 {} +' >"$LOGS/pods.log"
}

# Writes `conclave.tar`, the image, and `idle.tar`, one that only sleeps, to $PAYLOAD. The host is
# faster at this than the guest.
build_images() {
  local buildah=(buildah --storage-driver=vfs --root "$WORK/images" --runroot /run/images)
  mkdir "$WORK/build"
  ops/docker/rootfs.sh "$PAYLOAD/target/dist" "$WORK/build/rootfs"
  "${buildah[@]}" build --pull-never --isolation=chroot --file Dockerfile \
    --build-context "build=$WORK/build" --tag conclave "$WORK/build"
  "${buildah[@]}" push conclave "docker-archive:$PAYLOAD/conclave.tar:localhost/conclave:test"

  rm "$WORK"/build/rootfs/bin/{conclave,conclaved,vault}
  printf '%s\n' 'FROM scratch' 'COPY rootfs /' 'ENV PATH=/bin' \
    'CMD ["sh", "-c", "trap exit TERM; sleep infinity & wait"]' >"$WORK/build/Dockerfile"
  "${buildah[@]}" build --pull-never --isolation=chroot --tag idle "$WORK/build"
  "${buildah[@]}" push idle "docker-archive:$PAYLOAD/idle.tar:localhost/pause:latest"
}
