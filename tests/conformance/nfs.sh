#!/bin/sh
# Linux's NFS client uses a share of `cairn share nfs`: permissions, changes by a mount, locks, a copy while a datanode and
# the server's mount are killed, a restart of the server, and a takeover by a second one.
#
# Usage: nfs.sh    It starts a cluster of its own in new network, mount and PID namespaces, and ignores run.sh's directory.
# Needs: root, a built `cairn` (CAIRN), nfs-ganesha, nfs-ganesha-vfs, acl, iproute2, procps, python3, and a kernel with NFSv4.2.
#
# On a kernel without it, NFS_SHELL names a program that starts a virtual machine and connects its root shell to stdin and stdout.
# The machine needs /bin/flock and /bin/setpriv of util-linux, and reaches this one's 127.0.0.1 as NFS_SERVER.
set -eu

[ -n "${CAIRN:-}" ] || { echo "nfs.sh: CAIRN is not set: start it by run.sh" >&2; exit 2; }
# Ganesha listens on all addresses. All processes and mounts end with the namespaces.
if [ "${1:-}" != --inside ]; then
    scratch=$(mktemp -d)
    trap 'rm -rf --one-file-system "$scratch"' EXIT
    trap 'exit 130' INT TERM
    CAIRN=$(realpath "$CAIRN") unshare --net --mount-proc --pid --kill-child sh "$0" --inside "$scratch"
    exit
fi
[ $$ = 1 ] || { echo "nfs.sh: --inside is for its own use" >&2; exit 2; }
scratch=$2 address=${NFS_SERVER:-127.0.0.1}
work=$scratch/m/projects
export XDG_STATE_HOME="$scratch/state" CAIRN_CLUSTER_DIR="$scratch/cluster" CAIRN_CONFIG="$scratch/cluster/cairn.toml"
unset CAIRN_NAMENODES

fail() { echo "FAILED: $*" >&2; tail -n 5 "$scratch/server.log" >&2; exit 1; }
await() {
    for _ in $(seq 600); do
        "$@" && return
        sleep 0.2
    done
    fail "timed out: $*"
}

# Runs a line in the client's shell, with its output and exit code.
client() {
    printf '{ %s\n} </dev/null 2>&1; echo "exit code $?"\n' "$1" >&3
    while read -r line <&4; do
        case $line in
        "exit code "*) return "${line##* }" ;;
        *) printf '%s\n' "$line" ;;
        esac
    done
    fail "the client's shell has ended"
}
failures=0
check() {
    if [ "$2" = "$3" ]; then echo "ok: $1"; else echo "FAILED: $1: '$3' instead of '$2'"; failures=$((failures + 1)); fi
}
error_of() { client "$1" | sed 's/.*: //'; }

# Runs a command while the mount holds the lock of a file, or prints "busy".
with_lock() {
    python3 -c 'import fcntl, subprocess, sys
file = open(sys.argv[1], "a")
try: fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
except BlockingIOError: print("busy")
else: subprocess.run(sys.argv[2:])' "$@"
}

# Each directory of shares stands for a machine. The NAT of a virtual machine uses high ports.
share_on() {
    export CAIRN_SHARE_DIR="$scratch/$1"
    "$CAIRN" share nfs /projects --clients 127.0.0.1 --server files --insecure
    "$CAIRN" share nfs /projects/public --clients 127.0.0.1 --server files --insecure --read-only
    "$CAIRN" share nfs /private --clients 127.0.0.2 --server files --insecure
} >/dev/null 3>&-
is_listening() { ss -Hltn 'sport = 2049' | grep -q .; }
serve() {
    "$CAIRN" share serve nfs >>"$scratch/server.log" 2>&1 3>&- &
    server=$!
    await is_listening
}
kill_server() { kill -KILL "$server"; wait "$server" 2>/dev/null || true; }
# Prints a field of the session of the server's mount.
session() {
    "$CAIRN" sessions --json | python3 -c 'import json, sys
print(*(it[sys.argv[2]] for it in json.load(sys.stdin) if it["place"] == sys.argv[1]))' "$CAIRN_SHARE_DIR/nfs/mount" "$1"
}
kill_mount() { kill -KILL "$(pgrep --parent "$supervisor")"; }

umask 022
chmod 755 "$scratch"
cd "$scratch"
ip link set lo up
mount -t tmpfs tmpfs /run
mkdir m
"$CAIRN" cluster up --namenodes 1 --datanodes 4 --no-hdfs --no-s3 --mount "$scratch/m" >/dev/null
mkdir -m 777 "$work" "$work/public" m/private
share_on first
supervisor=$(ps -o ppid= -p "$(session pid)" | tr -d ' ')
serve

# The client caches no names and attributes, so that the server's caches would show.
mkfifo to-client from-client
timeout 900 "${NFS_SHELL:-sh}" <to-client >from-client &
exec 3>to-client 4<from-client
client "top=$scratch/client; mkdir -p \$top/nfs"
client "mount -t nfs -o vers=4.2,addr=$address,actimeo=0,lookupcache=none $address:/ \$top/nfs && cd \$top/nfs/projects"
client 'as() { user=$1 group=$2; shift 2; /bin/setpriv --reuid $user --regid $group --clear-groups "$@"; }'

# Exports and owners.
check "a share for other clients is hidden" "No such file or directory" "$(error_of 'ls ../private')"
check "a read-only share" "Read-only file system" "$(error_of 'touch ../public/file')"
client 'touch by-root && as 1001 1050 touch by-user'
check "root is squashed" 65534:65534 "$(stat -c %u:%g "$work/by-root")"
check "users keep their ids" 1001:1050 "$(stat -c %u:%g "$work/by-user")"
chmod 600 "$work/by-user"
check "root cannot read a private file" "Permission denied" "$(error_of 'cat by-user')"

# Access control lists.
echo text | tee "$work/denied" >"$work/masked"
chgrp 1050 "$work/masked"
setfacl -m u:1001:- "$work/denied"
setfacl -m u:1001:rw,o::- "$work/masked"
check "an ACL denies a user" "Permission denied" "$(error_of 'as 1001 1001 cat denied')"
check "the group reads by its entry" text "$(client 'as 1002 1050 cat masked')"
check "the group does not write by the mask" "Permission denied" "$(error_of 'as 1002 1050 tee -a masked')"
mkdir -m 777 "$work/team"
setfacl -d -m u:1001:r "$work/team"
client 'touch team/new'
check "a default ACL is inherited" user:1001:r-- "$(getfacl -cnp "$work/team/new" | grep 1001)"

# Changes by a mount.
mkdir "$work/news"
echo old >"$work/news/a"
"$CAIRN" snapshot create /projects before >/dev/null
client 'cat news/* && ! ls news/b' >/dev/null
echo new | tee "$work/news/a" >"$work/news/b"
check "new content and names show at once" "new new" "$(client 'echo $(cat news/*)')"
check "a snapshot" old "$(client 'cat .snapshot/before/news/a')"
(cd "$work/news" && touch $(seq 100))
until [ -e stop ]; do touch "$work/news/z"; sleep 0.1; rm "$work/news/z"; sleep 0.1; done &
counts=$(client 'for _ in $(seq 30); do echo news/[0-9]* | wc -w; done | sort -u')
touch stop
wait $!
check "listings are complete during removals" 100 "$counts"

# Locks. NFS turns flock into a lock of all bytes.
client 'touch log'
with_lock "$work/log" sh -c 'touch locked; while [ -e locked ]; do sleep 0.1; done' &
await test -e locked
check "a mount's lock excludes the client" busy "$(client '/bin/flock -n log true || echo busy')"
rm locked
wait $!
client 'exec 5>>log && /bin/flock 5'
check "the client's lock excludes a mount" busy "$(with_lock "$work/log" true)"

# A tree goes out and in again. The client keeps its lock and its working directory from here on.
for part in 1 2 3 4; do
    mkdir -p tree/$part
    head -c 5M /dev/urandom >tree/$part/large
    head -c 200K /dev/urandom | split -b 5000 - tree/$part/
done
cp -r tree "$work/tree"
client 'cp -r tree $top/tree >$top/errors 2>&1 &'
await client 'test -e $top/tree'
kill_mount
"$CAIRN" cluster kill dn1 >/dev/null
check "copy out during kills" 0 "$(client 'wait $!; echo $?; cat $top/errors')"
"$CAIRN" cluster start dn1 >/dev/null 3>&-
client 'cp -r $top/tree copy >$top/errors 2>&1 &'
has_copied() { [ "$(find "$work/copy" -type f 2>/dev/null | wc -l)" -ge "$1" ]; }
await has_copied 10
kill_mount
"$CAIRN" cluster kill dn2 >/dev/null
await has_copied 60
kill_server
serve
check "copy in during kills" 0 "$(client 'wait $!; echo $?; cat $top/errors')"
check "the lock outlasts a restart" busy "$(with_lock "$work/log" true)"

# The first machine fails. Its mount stays in place, so the second one gets another device number.
client 'echo first >&5 && sync log'
kill_server
kill -KILL "$supervisor" "$(pgrep --parent "$supervisor")"
share_on second
check "synced data is durable" first "$(cat "$work/log")"
check "the tree is equal" "" "$(diff -r tree "$work/copy" 2>&1)"
serve
client 'echo second >&5 && sync log' || fail "a write after the takeover"
check "an open file outlasts a takeover" "first second" "$(xargs <"$work/log")"
check "the lock outlasts a takeover" busy "$(with_lock "$work/log" true)"
client 'exec 5>&-; cd /; umount -l $top/nfs'
[ "$failures" = 0 ] || fail "$failures checks"
