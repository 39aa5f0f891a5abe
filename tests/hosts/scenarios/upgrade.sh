# docs/upgrading.md on machines with several roles, under services that write throughout.
# h1 and h2 have a namenode and a datanode, and h2 also a gateway and a mount. h3 has only a namenode.

all='h1 h2 h3 h4 h5 h6'
# runs PACKAGE HOST...: all processes of CairnFS on the hosts are of that package.
runs() {
    local host
    for host in "${@:2}"; do
        on "$host" "dpkg-deb --fsys-tarfile /debs/$1 | tar -xO ./usr/bin/cairn | cmp - /usr/bin/cairn"
        eventually "$host" '! ls -l /proc/[0-9]*/exe 2> /dev/null | grep "/usr/bin/cairn (deleted)"'
    done
}

boot $all
install_package released.deb $all
follow < <(grep -E '^cairn (init|join) .* # on ' "$checkout/README.md" | sed '/on h3/s/--disks [^ ]*//')
allow_ssh h1 $all
on h2 'printf "[s3]\nlisten = \"127.0.0.1:9000\"\n" >> /etc/cairn/cairn.toml; systemctl -q enable --now cairn-s3'
for host in h2 h6; do
    on $host 'systemctl -q enable --now cairn-mount@mnt'
    start_writer $host RequiresMountsFor=/mnt
done
block upgrading.md '# upgrade.sh' > "$hosts/h1/root/root/upgrade.sh"
on h1 'cd; ln -s /debs/new.deb cairn_NEW.deb; ln -s /debs/released.deb cairn_OLD.deb'
eventually h1 'cairn status'

step 'a namenode does not start after its upgrade, and the script leaves the next machine alone'
on h3 'mv /var/lib/cairn/node /var/lib/cairn/node.away'
on h1 "cd; $(block upgrading.md 'sh upgrade.sh cairn_NEW') &> upgrade.log" &
upgrade=$!
eventually h1 'grep "Upgrading h4" ~/upgrade.log'
eventually h1 '[ $(sed -n "/Upgrading h3/,\$p" ~/upgrade.log | grep -c "1 namenode unreachable") -ge 2 ]'
runs released.deb h2 h1

step 'the cause is fixed, and the script goes on'
on h3 'mv /var/lib/cairn/node.away /var/lib/cairn/node'
wait $upgrade
runs new.deb $all
on h1 'cairn status | grep finalize-upgrade; ! cairn status | grep maintenance'

step 'a downgrade'
on h1 "cd; $(block upgrading.md 'sh upgrade.sh cairn_OLD')" > /dev/null
runs released.deb $all

step 'the upgrade again, by hand, and its end'
for host in $all; do
    install_package new.deb $host
    eventually h1 'cairn status'
done
eventually h1 'cairn status | grep finalize-upgrade'
on h1 "$(block upgrading.md 'finalize-upgrade')"
on h1 'cairn status --json | jq -e ".finalize_due == false"; cairn fsck /'
on h2 'systemctl is-active cairn-s3'
for host in h2 h6; do
    writer_goes_on $host
    check_writer $host
done
