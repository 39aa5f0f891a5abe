# The backup to a bucket of docs/backup.md. The bucket is in a second cluster on the same host.

restic=$(command -v restic) || { echo "restic.sh: restic is not installed" >&2; exit 2; }

# documented WORDS: prints the block of commands that contains the words, for a directory with a space in its name.
documented() {
    awk -v RS='```' -v words="$1" '/^sh\n/ && index($0, words) { print substr($0, 4) }' "$checkout"/docs/{,reference/}backup.md |
        sed 's|/projects|/our projects|' | grep .
}
settings='set -a; . /etc/cairn/restic.env; set +a'
unit='cairn-restic@our\\x20projects'
backup='/usr/lib/cairn/restic-backup "/our projects"'
last_success() { on h1 'sed -n "s|.*{directory=\"/our projects\"} ||p" /var/lib/prometheus/node-exporter/*.prom'; }
# left COUNT: so many snapshots and mounts of the backup exist.
left() { on h1 "[ \$(cairn snapshot ls | grep -c cairn-restic-) = $1 ]; [ \$(grep -c /run/cairn-restic /proc/mounts) = $1 ]"; }
start_slow_backup() {
    on h1 "head -c 3M /dev/urandom > '/mnt/our projects/large'; sync /mnt/our*/large
        systemd-run -q --collect -u slow -p KillSignal=SIGINT $backup --limit-upload 20"
    eventually h1 "grep /run/cairn-restic /proc/mounts; $settings; restic list --no-lock -q locks | grep ."
}

boot h1
install "$restic" "$hosts/h1/root/usr/bin"
# The second cluster starts first, or its gateway would use the certificate that /etc/cairn names.
on h1 'dpkg -i /debs/new.deb; cp /usr/bin/cairn /srv/other; export HOME=/srv
    systemd-run -q --scope /srv/other cluster up --dir /disk2/other --namenodes 1 --datanodes 1 --no-hdfs
    export CAIRN_CONFIG=/disk2/other/cairn.toml
    cairn user set backups --uid 2001 --gid 2001; cairn mkdir /backups; cairn chown 2001:2001 /backups
    cairn s3 key create --user backups > /srv/key' > /dev/null
on h1 'cairn init --disks /disk1 --replication 1; cairn mount --permanent /mnt
    mkdir -m 2750 "/mnt/our projects"; cd /mnt/our*; chown 12:34 .
    mkdir sub; echo one > report.txt; echo two > "sub/a b"; ln report.txt sub/hard; ln -s report.txt soft; sync /mnt' > /dev/null

step 'the setup, and a first backup that fails'
refused h1 "$backup" 'restic.env is missing'
refused h1 '/usr/lib/cairn/restic-backup projects' 'absolute path'
. "$hosts/h1/root/srv/key"
on h1 "$(documented 'restic init' |
    sed "s|https://s3.example|$AWS_ENDPOINT_URL|; s|'ACCESS_KEY'|'$AWS_ACCESS_KEY_ID'|; s|'SECRET_KEY'|'$AWS_SECRET_ACCESS_KEY'|")"
refused h1 "$backup --no-such-option" 'unknown flag'
[ "$(last_success)" = 0 ]
left 0

step 'the first backup, and the timer'
on h1 "$(documented 'systemctl enable')"
on h1 "systemctl is-active $unit.timer"
[ "$(last_success)" -gt 0 ]
left 0

step 'only changed files are read, also one that keeps its size and modification time'
on h1 "$backup | grep '\"files_new\":0,\"files_changed\":0,'
    cd /mnt/our*/sub; touch -r 'a b' /tmp/time; echo TWO > 'a b'; touch -r /tmp/time 'a b'; sync 'a b'
    $backup | grep '\"files_new\":0,\"files_changed\":1,'"
good=$(last_success)

step 'a partial backup is no success'
refused h1 "$backup --files-from-verbatim <(echo /proc/self/mem)" 'could not be read'
on h1 "$settings; [ \$(restic list -q snapshots | wc -l) -gt \$(restic snapshots --tag complete | grep -c complete) ]"
left 0

step 'a stopped run cleans up, and killed runs leave one snapshot'
start_slow_backup
on h1 'systemctl stop slow'
left 0
for _ in 1 2; do
    start_slow_backup
    on h1 'systemctl kill -s KILL slow'
    eventually h1 '! systemctl is-active slow'
    on h1 "$settings; restic unlock -q"
    left 1
done
start_slow_backup
on h1 'systemctl kill -s KILL slow'
[ "$(last_success)" = "$good" ]

step 'the next run recovers, and saves the metadata'
on h1 "echo METADATA=yes >> /etc/cairn/restic.env; systemctl start $unit.service"
[ "$(last_success)" -gt "$good" ]
left 0
on h1 "$settings; cd /tmp; $(documented 'restic dump')
    cairn metadata restore metadata.backup --dir /tmp/namenode --advertise 127.0.0.1:7999 --force" > /dev/null

step 'a restore without CairnFS, also from a snapshot of the deleted repository'
listing='find . -printf "%p %y %m %U:%G %T@ %l\n" | sort; find . -type f -exec sha256sum {} + | sort'
before=$(on h1 "cd /mnt/our*; $listing")
on h1 "mkdir /srv/copies; cp /etc/cairn/restic.env /var/lib/cairn/restic-password /srv/copies
    dpkg --purge cairn; rm -r /var/lib/cairn /etc/cairn; [ -z \"\$(find /etc/systemd -name 'cairn-restic*')\" ]" > /dev/null
restore="cd /srv/copies; rm -rf /srv/restored; $(documented 'restic restore')"
on h1 "$restore"
[ "$(on h1 "cd /srv/restored/our*; $listing")" = "$before" ]
on h1 'cd /srv/copies; export CAIRN_CONFIG=/disk2/other/cairn.toml
    /srv/other snapshot create /backups NAME; /srv/other rm -r --skip-trash /backups/cairn
    /srv/other get /backups/.snapshot/NAME/cairn repository; echo RESTIC_REPOSITORY=repository >> restic.env'
on h1 "$restore" > /dev/null
[ "$(on h1 "cd /srv/restored/our*; $listing")" = "$before" ]
