#!/bin/bash
# A CairnFS cluster on this machine, three namenodes and four datanodes with fsync on, and a mount of it.
#   cairn.sh start|mount|umount|stop
# Env: CAIRN (the binary), BASE (/tmp/peers-cairn)  MNT ($BASE/mnt; with another one, `mount` adds a mount)
#      OPTIONS (of the mount, such as noshortcircuit)
set -u
BASE=${BASE:-/tmp/peers-cairn}; MNT=${MNT:-$BASE/mnt}
CAIRN=${CAIRN:-$(dirname "$0")/../../target/measure/cairn}
export CAIRN_CONFIG=$BASE/cluster/cairn.toml
case $1 in
  start) mkdir -p "$BASE"; "$CAIRN" cluster up --dir "$BASE/cluster" > /dev/null ;;
  mount) mkdir -p "$MNT"; "$CAIRN" mount "$MNT" -d --log-file "$BASE/$(basename "$MNT").log" ${OPTIONS:+-o "$OPTIONS"} ;;
  umount) umount "$MNT" ;;
  stop) mountpoint -q "$MNT" && umount "$MNT"; "$CAIRN" cluster rm --dir "$BASE/cluster" < /dev/null > /dev/null ;;
esac
