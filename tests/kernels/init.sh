#!/busybox/busybox sh
# The first process of a guest of run.sh. If it fails, the kernel panics, and QEMU ends.
set -e
/busybox/busybox --install -s /busybox
export PATH=/busybox

mount -t proc none /proc
mount -t sysfs none /sys
mount -t devtmpfs none /dev
ln -s /proc/self/fd /dev/fd
# Larger than the memory, because datanodes leave a reserve free. Before the shares, which may be below it.
mount -t tmpfs -o size=32g none /tmp

while read -r module; do
    insmod "/modules/$module"
done </modules/order
mount -t fusectl none /sys/fs/fuse/connections
chmod 666 /dev/fuse
hostname guest
ip link set lo up

index=0
while read -r path; do
    mkdir -p "$path"
    mount -t 9p -o trans=virtio,ro,cache=loose,msize=512000 "share$index" "$path"
    index=$((index + 1))
done </shares

set +e
# With CI set, a test that lacks a prerequisite fails instead of being skipped.
CI=1 HOME=/root PATH=/usr/bin:/usr/sbin /usr/bin/bash /command </dev/null
echo "guest exit code $?"
poweroff -f
