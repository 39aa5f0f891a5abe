#!/bin/sh
# A share of `cairn share smb`: logins, ACLs, caching, locks, Previous Versions, kills and durability. With `torture`,
# smbtorture's groups for files, locks, streams and macOS instead: what passes on a local directory must pass on
# the share.
#
# Usage: smb.sh DIRECTORY [torture]    (the directory is not used: the test has its own network, users and cluster)
# Needs: root, CAIRN (run.sh sets it), samba, samba-vfs-modules, smbclient, acl, iproute2, procps, and python3 with
#        smbprotocol; for `torture`, samba-testsuite.
set -eu

here=$(cd "$(dirname "$0")" && pwd)
[ -n "${CAIRN:-}" ] || { echo "smb.sh: CAIRN is not set: start it by run.sh" >&2; exit 2; }
for program in smbd smbclient smbcacls setfacl ip pgrep python3 ${2:+smbtorture}; do
    command -v "$program" >/dev/null || { echo "smb.sh: $program is not installed" >&2; exit 2; }
done
python3 -c 'import smbprotocol' || exit 2

# Samba listens on all addresses. The end of the PID namespace also ends the daemons that it starts.
if [ $$ != 1 ]; then
    CAIRN=$(realpath "$CAIRN")
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    trap 'exit 130' INT TERM
    chmod 755 "$work"
    unshare --net --uts --pid --mount-proc --kill-child sh "$here/smb.sh" "$work" "${2:-}"
    exit
fi
[ -z "$(ip -oneline link show up)" ] || { echo "smb.sh: cannot be the first process of a container" >&2; exit 2; }
work=$1
cd "$work"
umask 022
export LC_ALL=C.UTF-8
ip link set lo up
hostname localhost
for directory in /run /var/lib/samba /var/cache/samba /var/log/samba; do
    [ ! -d $directory ] || mount -t tmpfs -o mode=755 tmpfs $directory
done

# The users exist only in this mount namespace.
for user in root:0 alice:2001 bob:2002 carol:2003 nobody:65534; do
    echo "${user%:*}:x:${user#*:}:${user#*:}::/:/bin/sh" >>passwd
    echo "${user%:*}:x:${user#*:}:" >>group
done
echo team:x:2000:bob,root >>group
mount --bind passwd /etc/passwd
mount --bind group /etc/group

export XDG_STATE_HOME="$work/state" CAIRN_CONFIG="$work/cluster/cairn.toml" CAIRN_CLUSTER_DIR="$work/cluster"
export CAIRN_SHARE_DIR="$work/shares" SMB_CONF_PATH="$work/shares/smb/smb.conf"
unset CAIRN_NAMENODES CAIRN_TLS
clean_up() {
    [ $? = 0 ] || tail -n 20 smbd.log shares/smb/*.log >&2 || true
    # Aborts the FUSE connections, so that no process waits for a mount while the namespace ends.
    umount --internal-only --force --lazy shares/smb/mounts/projects other 2>/dev/null || true
}
trap clean_up EXIT
trap 'exit 130' INT TERM

mkdir other local
"$CAIRN" cluster up --namenodes 1 --datanodes 4 --session-lease 15 --no-hdfs --no-s3 --mount "$work/other" >/dev/null
mkdir other/projects
chmod 777 other/projects local
"$CAIRN" share smb /projects --users alice,@team
for user in root alice bob carol; do
    printf 'secret\nsecret\n' | smbpasswd -c "$SMB_CONF_PATH" -s -a $user >/dev/null
done

if [ -n "$2" ]; then
    # The groups `base` and `raw` speak SMB1, and wait for these two delays hundreds of times.
    printf '%s\n' 'server min protocol = NT1' 'smbd:sharedelay = 100000' 'smbd:writetimeupdatedelay = 500000' \
        >shares/smb/local.conf
else
    printf '%s\n' '[projects]' 'comment = from local.conf' >shares/smb/local.conf
fi
"$CAIRN" share serve smb >smbd.log 2>&1 &
for _ in $(seq 120); do
    smbclient //127.0.0.1/projects -U alice%secret -c ls >/dev/null 2>&1 && break
    sleep 0.5
done

if [ -n "$2" ]; then
    # Only now, because `serve` writes the configuration anew.
    printf '%s\n' '[local]' 'copy = projects' "path = $work/local" >>"$SMB_CONF_PATH"
    smbcontrol smbd reload-config
    sh "$here/smb/torture.sh"
else
    python3 "$here/smb/checks.py"
fi
