# docs/private-network.md for a new cluster, and the failures of one link that it describes.

. "$here/private-network.sh"
boot $servers h6
install_package new.deb $servers h6
add_private_network
follow < <(block private-network.md 'cairn init')
check_networks
eventually h1 'cairn status --json | jq -e ".datanodes | max_by(.used).used > 3e7"'

step "a server's private link fails, and its data is repaired on the private network"
public=$(received eth0) private=$(received eth1)
cut=$(on h1 'cairn status --json | jq -r ".datanodes | max_by(.used).host"')
ip link set "$cut-private" down
eventually h6 'cairn status | grep DATANODES_DEAD'
eventually h6 'cairn fsck /'
public=$(($(received eth0) - public)) private=$(($(received eth1) - private))
echo "a repair: $public MiB public, $private MiB private"
[ $public -lt $((private / 4)) ]
ip link set "$cut-private" up
eventually h1 'cairn status'

step "a server's public link fails"
ip link set h4 down
on h6 'cairn doctor 2>&1 | grep DATANODE_SILENT'
on h6 'cairn put /srv/data /second; cairn cat /second | cmp - /srv/data; cairn cat /data | cmp - /srv/data'
eventually h1 'cairn status'
ip link set h4 up

step "the leader's public link fails"
cut=$(leader)
ip link set "$cut" down
refused h6 'cairn status --json' CLUSTER_UNREACHABLE
on h1 'cairn admin transfer-leader $(cairn status --json | jq "first(.namenodes[] | select(.leader | not)).id")'
eventually h6 'cairn status'
on h6 'echo more > /mnt/more; sync /mnt/more'
ip link set "$cut" up

step 'the private switch fails'
ip link set br1 down
eventually h6 'cairn status --json | grep CLUSTER_UNREACHABLE'
ip link set br1 up
eventually h6 'cairn status; cairn fsck /'
