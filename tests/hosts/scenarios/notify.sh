# docs/notifications.md. The client h6 is the watcher, and its Exim relays to that of h7, which also has the HTTP receiver.
# The shipped timers run up to the first alert. The later checks are started by hand, or the all-clear would take half an hour.

# Resetting keeps systemd's limit on starts from refusing one.
one_check='systemctl reset-failed; systemctl start cairn-notify@{mail,ntfy}.service'
receiver=$hosts/h7/root/srv

# start_exim HOST TYPE SETTING...
start_exim() {
    printf '%s\n' "dc_eximconfig_configtype=$2" dc_minimaldns=true "${@:3}" >> "$hosts/$1/root/etc/exim4/update-exim4.conf.conf"
    on "$1" 'hostname > /etc/mailname; systemctl -q enable exim4; systemctl start exim4'
}

start_http_receiver() {
    install /dev/stdin "$hosts/h7/root/usr/local/bin/receive" << 'END'
#!/bin/bash
read -r _ path _
while read -r name value && value=${value%$'\r'} && [ "$name" != $'\r' ]; do
    case $name in Content-Length:) length=$value ;; Title:) echo "$value" >> /srv/titles ;; esac
done
head -c "${length:-0}" >> /srv/bodies
echo "$path" >> /srv/paths
printf 'HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n'
END
    printf '[Socket]\nListenStream=80\nAccept=yes\n' > "$hosts/h7/root/etc/systemd/system/receive.socket"
    printf '[Service]\nExecStart=/usr/local/bin/receive\nStandardInput=socket\n' > "$hosts/h7/root/etc/systemd/system/receive@.service"
    on h7 'systemctl daemon-reload; systemctl start receive.socket'
}

# Runs a block of the guide on the watcher, with the addresses of h7.
follow_guide() { on h6 "$(block notifications.md "$1" | sed -E 's|https://[a-z]+\.example\.org|http://h7|')"; }

pings() { grep -c '^/ping/UUID$' "$receiver/paths"; }
await_timer() { eventually h7 "[ \$(grep -c /ping/ /srv/paths) -gt $(pings) ]"; }

# check COUNT: so many checks of both watchers.
check() { on h6 "for _ in \$(seq $1); do $one_check; done"; }

# received [PATTERN]: since the last call, mail and HTTP have each brought one message with such a subject, or none.
received() {
    local subjects
    eventually h6 '[ $(exim4 -bpc) = 0 ]'
    eventually h7 '[ $(exim4 -bpc) = 0 ]'
    for subjects in "$(sed -n 's/^Subject: //p' "$hosts/h7/root/var/mail/you")" "$(cat "$receiver/titles")"; do
        echo "received: ${subjects:-nothing}"
        [[ $subjects == ${1:-} && $subjects != *$'\n'* ]]
    done
    on h7 'cat /var/mail/you >> /srv/mails; : > /var/mail/you; : > /srv/titles'
}

boot h{1..7}
install_package new.deb h{1..6}
follow_readme
on h6 'cp -r /usr/share/doc/cairn/docs /mnt; sync /mnt'
echo '10.77.0.7 h7' >> "$hosts/h6/root/etc/hosts"
rm "$hosts/h6/root/etc/systemd/system/timers.target"
on h7 'useradd --create-home you'
start_exim h7 internet dc_other_hostnames=example.org dc_local_interfaces=10.77.0.7
start_exim h6 smarthost dc_smarthost=10.77.0.7
start_http_receiver
eventually h1 'cairn status'

step 'the setup'
follow_guide 'notify@mail.timer'
follow_guide 'notify@ntfy.timer'
received 'CairnFS test from h6: healthy'
follow_guide 'mail.alive'
on h6 'cairn notify --test /etc/cairn/notify/ntfy'
received 'CairnFS test from h6: healthy'
[ "$(pings)" = 1 ]

step 'a reboot of the watcher'
reboot_hosts h6
await_timer
received

step 'a failover, and a reboot of the leader that a check sees'
on h1 'cairn admin transfer-leader $(cairn status --json | jq "first(.namenodes[] | select(.leader | not)).id")'
rebooted=$(leader)
end_hosts RTMIN+4 "$rebooted"
eventually h6 'grep NAMENODES_UNREACHABLE /run/cairn-notify/mail'
boot "$rebooted"
eventually h1 'cairn status'
await_timer
received

step 'a failed disk'
xfs_io -x -c shutdown "$hosts/h4/raw/2"
eventually h1 'cairn status | grep DIRECTORIES_FAILED'
for _ in 1 2 3 4 5; do await_timer; done
on h6 'systemctl stop cairn-notify@{mail,ntfy}.timer'
eventually h7 'grep "new: DIRECTORIES_FAILED on h4" /var/mail/you'
check 10
received 'CairnFS alert from h6: degraded (DIRECTORIES_FAILED)'

step 'the majority stops, and the pings go on'
end_hosts RTMIN+4 h2 h3
before=$(pings)
check 6
received 'CairnFS alert from h6: unreachable (DIRECTORIES_FAILED, CLUSTER_UNREACHABLE)'
[ "$(pings)" = $((before + 6)) ]

step 'the all-clear'
boot h2 h3
on h4 'umount --lazy /disk2; mount --bind /raw/spare /disk2; chown cairn: /disk2'
eventually h1 'cairn status'
check 29
received
eventually h6 "$one_check; [ \$(journalctl -u 'cairn-notify@*' | grep -c 'sent: CairnFS all-clear') -ge 2 ]"
check 5
received 'CairnFS all-clear from h6: healthy'

step "smartd's script, and a failed unit"
follow_guide SMARTD_FULLMESSAGE
on h6 'env -i PATH=/usr/bin SMARTD_FULLMESSAGE="Device: /dev/sda, 8 pending sectors" /etc/cairn/notify/smartd'
eventually h7 'grep "^Subject: SMART warning from h6" /var/mail/you; grep "8 pending sectors" /var/mail/you'
block notifications.md 'A unit has failed' > "$hosts/h6/root/etc/systemd/system/notify-failure@.service"
block notifications.md OnFailure | install -D -m 644 /dev/stdin "$hosts/h6/root/etc/systemd/system/cairn-restic@.service.d/override.conf"
on h6 'systemctl daemon-reload; ! systemctl start cairn-restic@docs.service'
eventually h7 'grep "^Subject: A unit has failed on h6" /var/mail/you; grep "restic.env is missing" /var/mail/you'
cat "$receiver/mails"
