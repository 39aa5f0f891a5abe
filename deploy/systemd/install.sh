#!/bin/sh
# install.sh [ROOT]: installs the units, their scripts and the helpers of mount(8) for /usr/bin/cairn.
set -eu
usr=$(realpath "${1:-/}")/usr
cd "$(dirname "$0")"
for file in *.service *.timer *.service.d/*; do install -D -m 644 "$file" "$usr/lib/systemd/system/$file"; done
mkdir -p "$usr/lib/systemd/system/shutdown.target.wants" "$usr/lib/systemd/system/multi-user.target.wants"
ln -sf ../cairn-shutdown-delay.service ../cairn-lost-writes.service "$usr/lib/systemd/system/multi-user.target.wants"
ln -sf ../cairn-shutdown.service "$usr/lib/systemd/system/shutdown.target.wants"
install -D -t "$usr/lib/systemd/system-generators" cairn-generator
install -D -t "$usr/lib/cairn" mount-retry restic-backup
install -D -t "$usr/lib/cairn/notify" ../notify/*
install -m 644 mount.conf "$usr/lib/cairn"
install -d -m 1777 "${usr%/usr}/var/lib/cairn-lost-writes"
mkdir -p "$usr/sbin"
for helper in mount.cairn mount.fuse.cairn umount.cairn umount.fuse.cairn; do ln -sf ../bin/cairn "$usr/sbin/$helper"; done
