#!/bin/sh
# Hadoop's unmodified clients on an HDFS gateway of the cluster, their output compared with that of a real HDFS.
#
# Usage: hadoop.sh DIRECTORY [CASE...]    (the directory is not used: the clients write below /w in the cluster)
#        Without a case, all of them, and then clients that go on while nodes fail (failover.sh).
# Needs: a cluster (run.sh starts one), python3 with venv, a JDK from 17 on, gcc, cargo, curl and rclone. The clients
#        come from PyPI and crates.io into $HADOOP_CLIENTS, by default below ~/.cache (1 GB).
set -eu

here=$(cd "$(dirname "$0")" && pwd)
shift
[ -n "${CAIRN:-}" ] && [ -n "${CAIRN_CONFIG:-}" ] || { echo "hadoop.sh: no cluster: start it by run.sh" >&2; exit 2; }
for program in python3 javac gcc cargo curl rclone; do
    command -v $program >/dev/null || { echo "hadoop.sh: $program is not installed" >&2; exit 2; }
done

"$CAIRN" user set --group --gid 20001 staff
"$CAIRN" user set --group --gid 20002 analysts
"$CAIRN" user set --group --gid 20003 guests
"$CAIRN" user set --uid 20001 --gid 20001 --groups 20002 alice
"$CAIRN" user set --uid 20002 --gid 20001 bob
"$CAIRN" user set --uid 20003 --gid 20003 carol

# A gateway of its own, because the cases need a superuser.
ports=$(python3 -c '
import socket
free = [socket.create_server(("127.0.0.1", 0)) for _ in range(3)]
print(*(port.getsockname()[1] for port in free))')
read -r rpc data http <<END
$ports
END
log=$(mktemp)
"$CAIRN" hdfs --superusers root --rpc "127.0.0.1:$rpc" --data "127.0.0.1:$data" --http "127.0.0.1:$http" 2>"$log" &
gateway=$!
trap 'kill $gateway; wait $gateway || true; rm -f "$log"' EXIT
trap 'exit 130' INT TERM
tries=0
until curl -s -o /dev/null "http://127.0.0.1:$http/healthz"; do
    tries=$((tries + 1))
    [ $tries -lt 60 ] && kill -0 $gateway || { cat "$log" >&2; exit 1; }
    sleep 0.5
done
python3 "$here/hadoop/run.py" --fs "hdfs://127.0.0.1:$rpc" --http "127.0.0.1:$http" "$@"
[ $# -gt 0 ] || "$here/hadoop/failover.sh" "127.0.0.1:$http"
