# docs/private-network.md for the README's cluster, under a service that writes throughout.

. "$here/private-network.sh"
boot $servers h6
install_package new.deb $servers h6
follow_readme
start_writer h6 RequiresMountsFor=/mnt

step 'the servers change to names'
add_private_network
while read -r line; do
    follow <<< "$line"
    eventually h1 'cairn status'
    [[ $line != 'cairn join --address'* ]] || sleep 60
    writer_goes_on h6
done < <(block private-network.md 'cairn ca token')
check_writer h6
check_networks

step 'all machines reboot'
reboot_hosts $servers h6
eventually h6 'cairn status; cmp /srv/data /mnt/data'
