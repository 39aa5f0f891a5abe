#!/bin/sh
# Hadoop's unmodified Java client and curl on HDFS gateways with Kerberos, in realms of their own on loopback.
#
# Usage: kerberos.sh DIRECTORY    (the directory is not used: the clients write below /k in the cluster)
# Needs: a cluster with three namenodes (run.sh starts one), MIT's KDC and tools, faketime, openssl, curl, python3 and a
#        JDK. Hadoop's client is installed as for hadoop.sh, unless HADOOP_CLASSPATH names one.
set -eu

here=$(cd "$(dirname "$0")" && pwd)
[ -n "${CAIRN:-}" ] && [ -n "${CAIRN_CONFIG:-}" ] || { echo "kerberos.sh: no cluster: start it by run.sh" >&2; exit 2; }
for program in krb5kdc kadmin.local kinit faketime openssl curl python3 javac; do
    command -v $program >/dev/null || { echo "kerberos.sh: $program is not installed" >&2; exit 2; }
done

CAIRN=$(realpath "$CAIRN")
work=$(mktemp -d)
cd "$work"
trap '[ $? = 0 ] || tail -n 25 ./*.log >&2; kill $(cat ./*.pid) || true; wait; rm -rf "$work"' EXIT
trap 'exit 130' INT TERM
export KRB5RCACHEDIR="$work" KRB5CCNAME="FILE:$work/no-tickets"
read -r kdc other_kdc rpc data http https <<END
$(python3 -c '
import socket
free = [socket.create_server(("127.0.0.1", 0)) for _ in range(6)]
print(*(port.getsockname()[1] for port in free))')
END

# eventually COMMAND...
eventually() {
    for _ in $(seq 120); do
        "$@" >/dev/null 2>&1 && return
        sleep 0.5
    done
    "$@"
}

# expect PATTERN COMMAND...
expect() {
    pattern=$1
    shift
    output=$("$@" 2>&1) || true
    echo "$output" | grep -q -- "$pattern" || { echo "no \"$pattern\" from $*: $output" >&2; exit 1; }
    echo "ok: $pattern"
}

# logged CAUSE COMMAND...: a refusal that the gateway also logs. It logs only some of a burst, so the command is repeated.
logged() {
    expect "$@"
    eventually is_logged "$@"
}
is_logged() {
    cause=$1
    shift
    "$@" || true
    grep "login refused.*$cause" gw1.log
}

# realm NAME PORT USER...: starts a KDC, and writes NAME.keytab for the gateways, USER.keytab and USER.tickets.
realm() {
    name=$1
    export KRB5_CONFIG="$work/$name.conf" KRB5_KDC_PROFILE="$work/$name.conf"
    cat >"$KRB5_CONFIG" <<END
[libdefaults]
default_realm = $name
dns_lookup_kdc = false
dns_lookup_realm = false
dns_uri_lookup = false
dns_canonicalize_hostname = false
rdns = false
qualify_shortname = ""
udp_preference_limit = 1
[realms]
$name = {
  kdc = 127.0.0.1:$2
  kdc_listen = 127.0.0.1:$2
  kdc_tcp_listen = 127.0.0.1:$2
  database_name = $work/$name.db
  key_stash_file = $work/$name.stash
}
[logging]
default = FILE:/dev/null
END
    shift 2
    kdb5_util create -s -P "$(openssl rand -hex 16)" >/dev/null
    for principal in hdfs/localhost HTTP/localhost "$@"; do
        case $principal in */*) keytab=$name ;; *) keytab=$principal ;; esac
        kadmin.local addprinc -randkey "$principal"
        kadmin.local ktadd -k "$keytab.keytab" "$principal" >/dev/null
    done
    krb5kdc -n 2>/dev/null &
    echo $! >"$name.pid"
    for user; do eventually kinit -c "$user.tickets" -kt "$user.keytab" "$user"; done
}

# gateway NUMBER SETTING...
gateway() {
    name=gw$1 address=127.0.0.$1
    shift
    {
        sed -n '/^\[client\]/,/^$/p' "$CAIRN_CONFIG"
        cat <<END
[hdfs]
rpc = "$address:$rpc"
data = "$address:$data"
http = "$address:$http"
https = "$address:$https"
https_tls = "$work"
keytab = "$work/CAIRN.TEST.keytab"
principal = "hdfs/localhost@CAIRN.TEST"
auth_to_local = ['RULE:[1:\$1@\$0](batch@CAIRN\.TEST)s/.*/etl/', 'RULE:[1:\$1](yarn|hive|knox|21001)']
proxy_users = ["hive groups=jobs hosts=127.0.0.0/8", "knox hosts=::1"]
END
        printf '%s\n' "$@"
    } >"$name.toml"
    "$CAIRN" hdfs --config "$name.toml" 2>"$name.log" &
    echo $! >"$name.pid"
    eventually curl --noproxy '*' -sf "http://$address:$http/readyz"
}

realm OTHER.TEST "$other_kdc" foreign
realm CAIRN.TEST "$kdc" batch yarn hive knox unmapped 21001
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost \
    -addext subjectAltName=DNS:localhost -keyout privkey.pem -out fullchain.pem 2>/dev/null
"$CAIRN" user set --group --gid 21001 jobs
"$CAIRN" user set --uid 21001 --gid 21001 etl
"$CAIRN" mkdir --mode 777 /k
all='["privacy", "integrity", "authentication"]'
gateway 1 'gateways = ["127.0.0.2"]' "rpc_protection = $all" "data_protection = $all"
gateway 2 'gateways = ["127.0.0.1"]' "rpc_protection = $all" "data_protection = $all"
gateway 3 'token_renew_interval_seconds = 1'

web=https://localhost:$https/webhdfs/v1/k
curl="curl --noproxy localhost -sS --cacert fullchain.pem"
# as USER ARGUMENT...
as() {
    user=$1
    shift
    KRB5CCNAME=FILE:$work/$user.tickets ${through:-} $curl --negotiate -u : "$@"
}

echo "-- curl"
echo content >upload
expect '201 Created' as batch -i -L -T upload "$web/curl?op=CREATE&permission=600"
expect '^content' as batch -L "$web/curl?op=OPEN"
expect '"owner":"etl"' as batch "$web/curl?op=GETFILESTATUS"
expect '^content' $curl "$(as hive "$web/curl?op=OPEN&noredirect=true&doas=etl" | cut -d '"' -f 4)"
expect 'Permission denied' as yarn "$web/curl?op=OPEN"
expect 'the login is that of yarn' as yarn "$web/curl?op=OPEN&user.name=etl"
expect 'knox is not allowed' as knox "$web/curl?op=OPEN&doas=etl"
expect 'unknown user 21001' as 21001 "$web/curl?op=OPEN"
expect 'no rule in auth_to_local' as unmapped "$web/curl?op=OPEN"
brief=$(as batch "$web/curl?op=OPEN&noredirect=true" | cut -d '"' -f 4)
lasting=$(as batch "$web?op=GETDELEGATIONTOKEN" | cut -d '"' -f 6)
expect 'FSCK started by yarn' as yarn "https://localhost:$https/fsck?ugi=etl&path=/k"
for page in 'webhdfs/v1/k/curl?op=OPEN&user.name=etl&data=true' 'fsck?ugi=etl' jmx; do
    expect '401 Unauthorized' $curl -i "https://localhost:$https/$page"
    expect 'only over HTTPS' as batch "http://localhost:$http/$page"
done
token=$(as batch "$web?op=GETDELEGATIONTOKEN&renewer=yarn" | cut -d '"' -f 6)
expect '^content' $curl "$web/curl?op=OPEN&delegation=$token"
expect 'cannot act for yarn' $curl "$web/curl?op=OPEN&delegation=$token&doas=yarn"
expect '"long"' as yarn -X PUT "$web?op=RENEWDELEGATIONTOKEN&token=$token"
expect '200 OK' as batch -i -X PUT "$web?op=CANCELDELEGATIONTOKEN&token=$token"
expect 'InvalidToken' $curl "$web/curl?op=OPEN&delegation=$token"
header=$(as batch -v "$web/curl?op=OPEN" 2>&1 | tr -d '\r' | sed -n 's/^> \(Authorization.*\)/\1/p')
expect 'replay' $curl -H "$header" "$web/curl?op=OPEN"
expect 'GSS initiate failed' $curl -H 'Authorization: Negotiate AAAA' "$web/curl?op=OPEN"
(through="env KRB5_CONFIG=OTHER.TEST.conf" && logged 'OTHER.TEST' as foreign "$web/curl?op=OPEN")
(through="faketime -f +1h" && logged 'Clock skew' as batch "$web/curl?op=OPEN")

echo "-- doctor, and keytabs"
expect 'HTTP/localhost@CAIRN.TEST: key and clock agree' "$CAIRN" doctor --config gw1.toml
expect 'Clock skew' faketime --exclude-monotonic -f +1h "$CAIRN" doctor --config gw1.toml
sed 's/CAIRN.TEST.keytab/yarn.keytab/; s/"127.0.0.3:/"127.0.0.4:/' gw3.toml >wrong.toml
expect 'KERBEROS_UNUSABLE' "$CAIRN" doctor --local --config wrong.toml
expect 'yarn.keytab is unusable for hdfs/localhost' timeout 60 "$CAIRN" hdfs --config wrong.toml
kadmin.local cpw -randkey HTTP/localhost
kinit -c batch.tickets -kt batch.keytab batch
logged 'Cannot find key' as batch "$web/curl?op=OPEN"
expect 'a new ticket is refused' "$CAIRN" doctor --config gw1.toml
kadmin.local ktadd -norandkey -k CAIRN.TEST.keytab HTTP/localhost >/dev/null
expect '^content' as batch "$web/curl?op=OPEN"

echo "-- Java"
"$CAIRN" hdfs config --config gw1.toml --dir conf
"$CAIRN" cluster status --json | python3 -c '
import json, sys
print(next(node["name"] for node in json.load(sys.stdin)["nodes"] if node["name"][:2] == "nn" and not node["leader"]))' >follower
printf '127.0.0.1 localhost %s\n127.0.0.2 gw2\n127.0.0.3 gw3\n' "$(hostname)" >hosts
java -Xmx800m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -Djava.security.krb5.conf="$KRB5_CONFIG" -Djdk.net.hosts.file=hosts \
    --add-opens java.security.jgss/sun.security.krb5=ALL-UNNAMED \
    -cp "conf:${HADOOP_CLASSPATH:-$(python3 "$here/hadoop/clients.py" conf)}" \
    "$here/kerberos/Logins.java" "$rpc" "$https" 2>java.log
for cause in 'has expired [0-9]' 'was cancelled' SIMPLE 'no usable ticket' 'requires SASL'; do
    expect "login refused.*$cause" cat gw1.log gw2.log gw3.log
done

echo "-- three hours later, the token of a redirect is removed"
faketime --exclude-monotonic -f +3h sh -c 'echo $$ >gw1.pid; exec "$CAIRN" hdfs --config gw1.toml' 2>later.log &
is_removed() { $curl "$brief" | grep 'token is unknown'; }
eventually is_removed
expect '^content' $curl "$web/curl?op=OPEN&delegation=$lasting"
"$CAIRN" rm -r /k
