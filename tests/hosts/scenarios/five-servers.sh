# The README's cluster, installed with the last release, under a service that writes throughout.

all='h1 h2 h3 h4 h5 h6'
settles() {
    eventually h1 'cairn status'
    writer_goes_on h6
}

boot $all
for host in $all; do on $host 'dpkg -i /debs/released.deb' > /dev/null; done
follow_readme 'cairn (init|join)'
on h6 'systemctl -q enable --now cairn-mount@mnt'
start_writer h6 'After=remote-fs.target\nRequiresMountsFor=/mnt'

step 'an unattended upgrade'
for host in h5 h4 h3 h2 h1 h6; do
    on $host 'sha256sum /etc/cairn/cairn*.toml > /srv/sums; dpkg -i /debs/new.deb; sha256sum -c /srv/sums' > /dev/null
    settles
done
eventually h1 'cairn admin finalize-upgrade'

for host in $all; do
    step "a reboot of $host"
    reboot_hosts $host
    settles
done

step "the README's mount, and a reboot of all at once"
on h6 'systemctl stop writer; systemctl -q disable --now cairn-mount@mnt'
follow_readme 'cairn mount'
on h6 'systemctl start writer'
settles
reboot_hosts $all
settles

step 'a failed disk, and its replacement'
xfs_io -x -c shutdown "$hosts/h4/raw/2"
on h4 'systemctl restart cairn-datanode'
eventually h1 'cairn status | grep /disk2'
on h4 'umount --lazy /disk2; mount --bind /raw/spare /disk2; chown cairn: /disk2'
settles

step 'other addresses for a namenode, and for a datanode behind a firewall'
change_address h2 12
on h2 'cairn join --address 10.77.0.12'
settles
change_address h4 14
on h4 'nft "add table ip wall; add chain ip wall in { type filter hook input priority 0; }"
    nft add rule ip wall in tcp dport 7500 reject with tcp reset'
refused h4 "cairn join ${tokens[1]} --address 10.77.0.14 --timeout 25" 'reached'
on h4 'nft flush ruleset; cairn join'
settles

step 'a datanode and a namenode leave'
on h5 'cairn leave' &
on h3 'cairn leave'
wait $!
refused h4 'cairn leave' 'nothing was changed'
on h1 'cairn fsck /; [ -z "$(cairn status | grep -E "10.77.0.[35]:")" ]'
writer_goes_on h6
check_writer h6
