#!/bin/sh
# Hadoop's clients go on while the two gateways of a local cluster stop, and while gateways, leaders and datanodes die.
#
# Usage: failover.sh HOST:PORT    (with CAIRN, CAIRN_CONFIG and HADOOP_CLIENTS as ../hadoop.sh has them)
#        The address is that of WebHDFS on a third gateway, which stays: its clients do not resume a request.
set -eu

here=$(cd "$(dirname "$0")" && pwd)
conf=$(mktemp -d)
trap 'touch "$conf/done"; wait; rm -rf "$conf"' EXIT
trap 'exit 130' INT TERM

"$CAIRN" cluster status | grep -q hdfs2 || "$CAIRN" cluster add hdfs >/dev/null
"$CAIRN" hdfs config --dir "$conf/hadoop"
CLASSPATH=$(python3 "$here/clients.py" "$conf/hadoop")
export CLASSPATH HADOOP_USER_NAME=root

# work SECONDS CLIENT...
work() {
    java -Xmx800m -XX:+UseSerialGC Failover "$@" 2>"$conf/log" || { cat "$conf/log" >&2; exit 1; }
}

(
    for gateway in hdfs1 hdfs2 hdfs1 hdfs2; do
        sleep 5
        "$CAIRN" cluster stop $gateway
        sleep 1
        "$CAIRN" cluster start $gateway
    done
) &
work 35 log file names
wait $!

# Prints the name of the leader, once there is one.
leader() {
    until "$CAIRN" cluster status --json | python3 -c '
import json, sys
names = [node["name"] for node in json.load(sys.stdin)["nodes"] if node["leader"]]
print(*names[:1])
sys.exit(not names)'; do
        sleep 0.5
    done
}

# crash NODE
crash() {
    sleep 2
    "$CAIRN" cluster kill "$1" >/dev/null
    echo "$1" >>"$conf/killed"
    sleep 2
    "$CAIRN" cluster start "$1" >/dev/null
}

(
    round=0
    until [ -e "$conf/done" ]; do
        crash hdfs$((round % 2 + 1))
        crash $(leader)
        crash dn$((round % 3 + 1))
        round=$((round + 1))
    done
) &
work 30 log file names
python3 "$here/run.py" --fs hdfs://cairn --hdfs-site "$conf/hadoop/hdfs-site.xml" --http "$1" --log error \
    files names python spark webhdfs
touch "$conf/done"
wait $!
echo "failover: ok, with $(wc -l <"$conf/killed") nodes killed"
