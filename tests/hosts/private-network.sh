# Steps of both scenarios for docs/private-network.md. The server hN has 10.88.0.N on eth1.

servers='h1 h2 h3 h4 h5'

add_private_network() {
    local host
    for host in $servers; do
        printf 'auto eth1\niface eth1 inet static\n address 10.88.0.%s/24\n' "${host#h}" >> "$hosts/$host/root/etc/network/interfaces"
        on "$host" 'ifup eth1'
        block private-network.md '10.88.0.1 ' >> "$hosts/$host/root/etc/hosts"
    done
    block private-network.md '10.77.0.1 ' >> "$hosts/h6/root/etc/hosts"
}

# received INTERFACE: prints the MiB that all servers have received on it.
received() {
    local host
    for host in $servers; do on "$host" "grep $1: /proc/net/dev"; done | awk '{ sum += $2 } END { print int(sum / 2^20) }'
}

# The guide's check passes, and of three copies of a file, only the first crosses the public network.
check_networks() {
    local host connections public private
    eventually h1 'cairn status'
    on h6 'cairn doctor --quiet'
    for host in $servers; do
        connections=$(on "$host" "$(block private-network.md 'ss -')" | grep -E '^[0-9]+ +[0-9]+ ')
        if grep -F 10.77.0. <<< "$connections"; then false; fi
    done

    public=$(received eth0) private=$(received eth1)
    on h6 'head -c 64M /dev/urandom > /srv/data; cp /srv/data /mnt; sync /mnt/data'
    public=$(($(received eth0) - public)) private=$(($(received eth1) - private))
    echo "a write of 64 MiB: $public MiB public, $private MiB private"
    [ $public -lt 96 ]
    [ $private -ge 120 ]
}
