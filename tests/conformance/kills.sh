#!/bin/sh
# PostgreSQL, SQLite in WAL mode and `npm install` run while the process of their mount is killed at random moments.
# No program may see an error, and each checks its data through another mount afterwards.
#
# Usage: kills.sh DIRECTORY [KILLS]    (50)
# Needs: a cluster that is mounted above DIRECTORY (run.sh starts one), root, postgresql, sqlite3, npm and procps.
set -eu

[ -n "${CAIRN:-}" ] && [ -n "${CAIRN_CONFIG:-}" ] || { echo "kills.sh: no cluster: start it by run.sh" >&2; exit 2; }
other=$1 kills=${2:-50}
bin=$(ls -d /usr/lib/postgresql/*/bin | tail -n 1)
scratch=$(mktemp -d)
work=$scratch/m/$(basename "$other")
fail() { echo "FAILED: $*" >&2; exit 1; }
as() { (cd / && setpriv --reuid=postgres --regid=postgres --init-groups env PGHOST="$scratch/run" "$@"); }
clean_up() {
    touch "$scratch/stop"
    wait
    as "$bin/pg_ctl" -D "$work/pg" -m immediate stop >/dev/null 2>&1 || true
    "$CAIRN" umount "$scratch/m" && rm -rf --one-file-system "$scratch"
}
chmod 755 "$scratch"
mkdir "$scratch/m" "$scratch/run" "$scratch/package"
"$CAIRN" mount --daemon -o "log_file=$scratch/mount.log" "$scratch/m"
trap clean_up EXIT
trap 'exit 1' INT TERM
keeper=$(pgrep --oldest --full "log_file=$scratch/mount.log")

mkdir "$work/pg" "$work/npm"
chown postgres "$work/pg" "$scratch/run"
as "$bin/initdb" -D "$work/pg" --data-checksums -A trust >/dev/null
as "$bin/pg_ctl" -D "$work/pg" -w -l "$scratch/run/log" -o "-c listen_addresses= -k $scratch/run" start >/dev/null
as "$bin/pgbench" -q -i postgres 2>/dev/null
postgres_round() { as "$bin/pgbench" -n -c 2 -t 50 postgres; }

sqlite3 "$work/db" 'pragma journal_mode=wal; create table t(content)' >/dev/null
sqlite_round() { yes 'insert into t values(randomblob(3000));' | head -n 100 | sqlite3 -bail "$work/db"; }

echo '{"name": "sample", "version": "1.0.0"}' >"$scratch/package/package.json"
seq 200000 | split -l 500 - "$scratch/package/"
tar -C "$scratch" -czf "$scratch/sample.tgz" package
npm_round() {
    rm -rf "$work/npm/node_modules"
    npm install --offline --no-audit --no-update-notifier --cache "$work/cache" --prefix "$work/npm" "$scratch/sample.tgz"
    diff -r "$scratch/package" "$work/npm/node_modules/sample" >&2
}

jobs=
for program in postgres sqlite npm; do
    until [ -e "$scratch/stop" ]; do
        "${program}_round" >/dev/null
        echo >>"$scratch/$program.rounds"
    done &
    jobs="$jobs $!"
done
for _ in $(seq "$kills"); do
    sleep "$(shuf -i 1500-3000 -n 1)e-3"
    pkill -KILL --parent "$keeper" || fail "the mount has no process"
done
touch "$scratch/stop"
for job in $jobs; do
    wait "$job" || fail "a program got an error; see above"
done

rows() { echo $(($(wc -l <"$scratch/$1.rounds") * 100)); }
found=$(as psql -Atc 'select count(*), sum(delta) = (select sum(abalance) from pgbench_accounts) from pgbench_history')
[ "$found" = "$(rows postgres)|t" ] || fail "postgres: $found after $(rows postgres) transactions"
as "$bin/pg_ctl" -D "$work/pg" -w -m fast stop >/dev/null
! grep -E 'ERROR|PANIC' "$scratch/run/log" || fail "postgres has logged errors"
as "$bin/pg_checksums" --check -D "$other/pg" >/dev/null
found=$(sqlite3 "$other/db" 'select (select count(*) from t), * from pragma_integrity_check')
[ "$found" = "$(rows sqlite)|ok" ] || fail "sqlite: $found after $(rows sqlite) transactions"
diff -r "$scratch/package" "$other/npm/node_modules/sample"
echo "$kills kills: $(rows postgres) and $(rows sqlite) transactions, $(wc -l <"$scratch/npm.rounds") installations"
