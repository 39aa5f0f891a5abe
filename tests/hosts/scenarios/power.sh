# docs/power.md, under services that write on a client and on a server until their machines stop.

servers='h1 h2 h3 h4 h5'
# Waits for hosts that power themselves off.
are_off() { end_hosts 0 "$@"; }
# The guide says to repeat a check that comes before the cluster has tidied up.
check_cluster() { eventually h1 "$(block power.md 'until cairn status')"; }

boot $servers h6
install_package new.deb $servers h6
follow_readme
allow_ssh h1 h2 h3 h4 h5 h6
on h1 'cairn mount --permanent /mnt'
for host in h1 h6; do start_writer $host RequiresMountsFor=/mnt; done
eventually h1 'cairn status'

step 'powering off'
on h1 "cd; $(block power.md 'metadata backup')" > /dev/null
on h1 "$(block power.md 'ssh client')"
are_off h6
on h1 "$(block power.md 'for machine')"
are_off $servers

step 'powering on'
boot $servers
boot h6
check_cluster
on h6 'cairn doctor --quiet'
for host in h1 h6; do writer_goes_on $host; done

step 'the client stays on, and a server is late'
on h6 'sync /mnt'
on h1 "$(block power.md 'for machine')"
are_off $servers
boot h1 h2 h4 h5
eventually h1 'cairn status | grep DATANODES_DEAD'
writer_goes_on h6
boot h3
check_cluster
for host in h1 h6; do
    on $host 'systemctl -q disable writer'
    check_writer $host
done

step 'a power failure, after which the client boots first'
on h6 'head -c 20M /dev/urandom > /srv/synced; cp /srv/synced /mnt; sync /mnt/synced'
end_hosts KILL $servers h6
boot h6 &
client=$!
eventually h6 'systemctl list-jobs | grep "mnt.mount.*running"'
boot $servers
wait $client
check_cluster
eventually h6 'cmp /srv/synced /mnt/synced'
refused h6 'cairn doctor' MOUNT_LOST_WRITES
on h6 "$(block power.md reset-failed); cairn doctor --quiet"
