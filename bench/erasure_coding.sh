#!/bin/bash
# Measures a large file on six datanodes, with three replicas and erasure-coded as ec-4+2: writing, reading, repair after a
# datanode was killed, reading right after two were killed, and what the coding costs a client of another file. The client
# and each datanode are hosts of their own, in network namespaces of this machine.
#   erasure_coding.sh [MIB]     size of the file (1280)
# Env: CAIRN (the binary)  LINK (1gbit: what each host sends and receives at most)
# Needs root, iproute2, and eight times the size in TMPDIR: on a tmpfs, the datanodes do not share a disk. Let nothing else
# run.
set -euo pipefail
cd "$(dirname "$0")"
cairn=$(realpath "${CAIRN:-../target/measure/cairn}") mib=${1:-1280} link=${LINK:-1gbit}
dir=$(mktemp -d)
pids=()
clean() {
  kill -9 "${pids[@]}" 2> /dev/null || true
  sleep 0.5
  for host in bridge 0 1 2 3 4 5 6; do ip netns del "coding-$host" 2> /dev/null || true; done
  rm -rf "$dir"
}
trap clean EXIT

limit() { ip netns exec "coding-$1" tc qdisc add dev "$2" root tbf rate "$link" burst 256kb latency 50ms; }
on() { local host=$1; shift; ip netns exec "coding-$host" "$@"; }

ip netns add coding-bridge
on bridge ip link add bridge type bridge
on bridge ip link set bridge up
for host in 0 1 2 3 4 5 6; do
  ip netns add "coding-$host"
  on bridge ip link add "to$host" type veth peer name eth0 netns "coding-$host"
  on bridge ip link set "to$host" master bridge up
  on "$host" ip link set lo up
  on "$host" ip addr add "10.79.0.$((host + 1))/24" dev eth0
  on "$host" ip link set eth0 up
  limit "$host" eth0
  limit bridge "to$host"
done

namenode=10.79.0.1:7400
export HOME=$dir CAIRN_CONFIG=$dir/cairn.toml
printf '[client]\nnamenodes = ["%s"]\n' "$namenode" > "$CAIRN_CONFIG"
ip netns exec coding-0 "$cairn" namenode --dir "$dir/namenode" --insecure --listen "$namenode" --advertise "$namenode" --peers "$namenode" \
  --compact-after 5 --session-lease 6 --garbage-grace 10 --dead-after 5 > "$dir/namenode.log" 2>&1 &
pids[0]=$!
disown
datanode() { # HOST
  local address=10.79.0.$(($1 + 1)):7500
  ip netns exec "coding-$1" "$cairn" datanode --dir "$dir/dn$1" --insecure --listen "$address" --advertise "$address" \
    --host "dn$1" --no-short-circuit --namenodes "$namenode" >> "$dir/dn$1.log" 2>&1 &
  pids[$1]=$!
  disown
}
for host in 1 2 3 4 5 6; do datanode "$host"; done

measure() { # WHAT COMMAND...
  local what=$1 since; shift
  since=$(date +%s%N)
  "$@"
  echo "$what: $((mib * 1000000000 / ($(date +%s%N) - since))) MiB/s"
}
client() { on 0 "$cairn" "$@"; }
read_back() { client cat "$1" | cmp - "$dir/file"; }
status() { # EXPRESSION in Python, of the status `s`
  client status --json | python3 -c "import json, sys; s = json.load(sys.stdin); print($1)"
}
disks='sum(node["used"] or 0 for node in s["datanodes"] if node["liveness"] != "dead") / s["live_bytes"]'
until_true() { until [ "$(status "$1" 2> /dev/null)" = True ]; do sleep 0.5; done; }

live='sum(node["liveness"] == "live" for node in s["datanodes"])'
lacking='s["repair"]["under_replicated"] + s["repair"]["missing"]'
repair() { # WHAT; kills a datanode, which is back at the end
  local since
  kill -9 "${pids[6]}"
  until_true "$lacking > 0"
  since=$(date +%s%N)
  until_true "$lacking == 0"
  echo "$1: $((($(date +%s%N) - since) / 1000000)) ms"
  datanode 6
  until_true "$live == 6"
}

until_true "$live == 6"
head -c "${mib}M" /dev/urandom > "$dir/file"
client mkdir /replicated /coded
client policy set ec-4+2 /coded
measure "write, 3x" client put "$dir/file" /replicated/file
read_back /replicated/file # into the page cache
measure "read, 3x" read_back /replicated/file
repair "repair after a lost datanode, 3x"
client rm -r --skip-trash /replicated
measure "write, ec-4+2" client put "$dir/file" /coded/file
until_true 's["stripes"]["forming"] > 0'
measure "write, 3x, while the other file is coded" client put "$dir/file" /replicated
measure "read, 3x, while the other file is coded" read_back /replicated
[ "$(status 's["stripes"]["forming"] > 0')" = True ] || echo "the coding ended before: use a larger file"
client rm --skip-trash /replicated
until_true "$disks < 1.8"
read_back /coded/file
measure "read, ec-4+2" read_back /coded/file
echo "space: $(status "round($disks, 2)") times the data"
repair "repair after a lost datanode, ec-4+2"
kill -9 "${pids[2]}" "${pids[5]}"
measure "read, ec-4+2, two datanodes just killed" read_back /coded/file
