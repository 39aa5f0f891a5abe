# Steps that several scenarios take.

step() { echo "== $SECONDS s: $*"; }

print_journals() {
    local host
    for host in $(ls "$hosts"); do
        on "$host" 'journalctl --no-pager -n 25 -u "cairn-*" -u mnt.mount -u writer' || true
    done
}

# install_package FILE HOST...
install_package() {
    local host
    for host in "${@:2}"; do on "$host" "dpkg -i /debs/$1" > /dev/null; done
}

# block PAGE WORDS: prints the block of code in a page of the manual that contains the words. h6 is the client.
block() {
    awk -v RS='```' -v words="$2" 'NR % 2 == 0 && index($0, words) { sub(/^[a-z]*\n/, ""); printf "%s", $0; found++ }
        END { if (found != 1) { print found + 0 " blocks in " FILENAME " have: " words > "/dev/stderr"; print "false"; exit 1 } }' \
        "$checkout/docs/$1" | sed -E 's/ client( |;|$)/ h6\1/'
}

# Runs each line of its input on the host that the line's comment names, with the tokens that earlier lines have printed.
follow() {
    local line host printed role
    while read -r line; do
        host=${line##*# on }
        host=${host%%:*}
        for role in 0:NAMENODE 1:DATANODE 2:CLIENT; do line=${line/${role#*:}_TOKEN/${tokens[${role%:*}]:-}}; done
        printed=$(on "${host/client/h6}" "$line")
        case $line in
        'cairn init'*) mapfile -t tokens < <(awk '/^  cairn join/ { print $3 }' <<< "$printed") ;;
        'cairn ca token datanode'*) tokens[1]=$printed ;;
        esac
    done
}

# Runs the commands for five machines that the README has, or those that match a pattern. h6 is the client.
follow_readme() { follow < <(grep "^cairn .* # on " "$checkout/README.md" | grep -E "${1:-.}"); }

# allow_ssh FROM HOST...: root of the first host can log in to the others by their names.
allow_ssh() {
    local host
    on "$1" 'ssh-keygen -q -t ed25519 -N "" -f ~/.ssh/id_ed25519; echo "StrictHostKeyChecking accept-new" > ~/.ssh/config'
    for host in "${@:2}"; do
        [ "$host" = "$1" ] || echo "10.77.0.${host#h} $host" >> "$hosts/$1/root/etc/hosts"
        install -D -m 600 "$hosts/$1/root/root/.ssh/id_ed25519.pub" "$hosts/$host/root/root/.ssh/authorized_keys"
        on "$host" 'systemctl -q enable --now ssh'
    done
}

# Prints the host of the leader, which must have joined by its IP address or by a name that begins with the host's.
leader() {
    on h1 'cairn status --json | jq -er ".namenodes[] | select(.leader).address"' | sed -E 's/^(10\.77\.0\.|h)([0-9]).*/h\2/'
}

# start_writer HOST ORDER: a service that closes numbered files in /mnt without a sync, and ten more when it is stopped.
start_writer() {
    install /dev/stdin "$hosts/$1/root/usr/local/bin/writer" << 'END'
#!/bin/bash
trap 'left=10' TERM
left=-1
cd /mnt
while [ $((left--)) != 0 ]; do
    name=$HOSTNAME-$EPOCHREALTIME
    if echo "$name" | dd of="/mnt/$name" status=none 2>> /srv/failed; then echo "$name" >> /srv/closed; else echo "$name" >> /srv/failed; fi
    sleep 0.3
done
END
    printf '%b\n' "[Unit]\n$2\n[Service]\nExecStart=/usr/local/bin/writer\nKillMode=mixed" \
        '[Install]\nWantedBy=multi-user.target' > "$hosts/$1/root/etc/systemd/system/writer.service"
    on "$1" 'touch /srv/closed; systemctl daemon-reload; systemctl -q enable --now writer'
    writer_goes_on "$1"
}

writer_goes_on() { eventually "$1" "[ \$(wc -l < /srv/closed) -gt $(on "$1" 'wc -l < /srv/closed') ]"; }

# Stops the writer. No write has failed, each closed file is in the cluster, and none is below the mount point.
check_writer() {
    on "$1" 'systemctl stop writer
        if grep . /srv/failed; then false; fi
        rm -rf /srv/back; cairn get / /srv/back; cd /srv/back
        xargs cat < /srv/closed | cmp - /srv/closed
        [ -z "$(ls /var/lib/cairn-lost-writes)" ]
        wc -l /srv/closed'
    [ -z "$(ls -A "$hosts/$1/root/mnt")" ]
}

# change_address HOST NUMBER: the host has 10.77.0.NUMBER from now on.
change_address() { on "$1" "ifdown eth0; sed -i 's|10.77.0.[0-9]*|10.77.0.$2|' /etc/network/interfaces; ifup eth0"; }
