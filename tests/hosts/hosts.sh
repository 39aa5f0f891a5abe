# Debian hosts h1 to h9 under systemd-nspawn, on a bridge without a route out. run.sh reads this file in its own namespaces.
# A host hN has 10.77.0.N, /disk1 (ext4) and /disk2 (XFS) in its fstab, and the packages in /debs. All share one kernel.
# Its eth1 is on a second bridge, and down. The servers for SSH and mail are installed, and disabled.

hosts=$work/hosts
group=/sys/fs/cgroup$(sed -n 's/^0:://p' /proc/self/cgroup)/cairn-hosts-$$

set_up_network() {
    mkdir "$hosts"
    mount -t tmpfs none /run
    mount -t tmpfs none "$hosts"
    mount -t tmpfs none /sys/fs/cgroup
    mount -t cgroup2 none /sys/fs/cgroup
    ip link add br0 up type bridge
    ip link add br1 up type bridge
}

# init_of HOST: prints the process id of its systemd.
init_of() {
    local pid
    for pid in $(cat "$group/$1/payload/init.scope/cgroup.procs" 2> /dev/null); do
        grep -qsP '^NSpid:.*\t1$' "/proc/$pid/status" && echo "$pid" && return 0
    done
    false
}

# on HOST LINE: runs a line of the shell as root, up to its first failure.
on() (
    pid=$(init_of "$1") || exit
    echo $BASHPID > "$group/$1/payload/init.scope/cgroup.procs"
    exec nsenter -t "$pid" -a env -i HOME=/root PATH=/usr/sbin:/usr/bin timeout 900 bash -ec "$2" < /dev/null
)

# eventually HOST LINE: repeats the line until it succeeds.
eventually() {
    local end=$((SECONDS + 300))
    until on "$@" &> /dev/null; do
        [ $SECONDS -lt $end ] || { on "$@"; return; }
        sleep 1
    done
}

# refused HOST LINE CAUSE: the line has to fail, and name the cause.
refused() {
    local said
    if said=$(on "$1" "$2" 2>&1) || [[ $said != *"$3"* ]]; then
        echo "not refused with \"$3\": $2: $said" >&2
        false
    fi
}

make_host() {
    local dir=$hosts/$1 root=$hosts/$1/root disk link
    mkdir -p "$dir"/{root,upper,work,raw/{1,2,spare}}
    mount -t overlay -o "lowerdir=$image,upperdir=$dir/upper,workdir=$dir/work" none "$root"
    ip netns add "$1"
    ip link add "$1" up master br0 type veth peer name eth0 netns "$1"
    ip link add "$1-private" up master br1 type veth peer name eth1 netns "$1"
    echo "$1" > "$root/etc/hostname"
    tr -d - < /proc/sys/kernel/random/uuid > "$root/etc/machine-id"
    : > "$root/etc/resolv.conf"
    printf '127.0.0.1 localhost\n127.0.1.1 %s\n' "$1" > "$root/etc/hosts"
    printf 'auto eth0\niface eth0 inet static\n address 10.77.0.%s/24\n' "${1#h}" > "$root/etc/network/interfaces"
    echo 'c /dev/fuse 0666 - - - 10:229' > "$root/etc/tmpfiles.d/fuse.conf"
    ln -s /dev/null "$root/etc/systemd/system/console-getty.service"
    ln -s /dev/null "$root/etc/systemd/system/timers.target"
    rm -f "$root"/etc/systemd/system/multi-user.target.wants/{ssh,exim4}.service
    for link in "$root"/etc/rc?.d/S01exim4; do mv "$link" "${link%/*}/K01exim4"; done
    for disk in 1:ext4 2:xfs spare:ext4; do
        truncate -s 4G "$work/disk"
        "mkfs.${disk#*:}" -q "$work/disk"
        mount -o loop "$work/disk" "$dir/raw/${disk%:*}"
        rm "$work/disk"
    done
    mkdir "$root"/disk{1,2}
    printf '/raw/%s /disk%s none bind 0 0\n' 1 1 2 2 > "$root/etc/fstab"
}

# Runs the image's own systemd-nspawn, so that this machine needs no systemd.
start_host() {
    local libraries
    libraries=$(echo "$image"/usr/lib/*-linux-gnu)
    echo $BASHPID > "$group/$1/cgroup.procs"
    exec setsid env -i SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 "$libraries"/ld-linux-*.so.? \
        --library-path "$libraries:$libraries/systemd" "$image/usr/bin/systemd-nspawn" --boot -M "$1" -D "$hosts/$1/root" \
        --register=no --keep-unit --console=read-only --link-journal=no --resolv-conf=off --timezone=off \
        --capability=CAP_NET_ADMIN --network-namespace-path="/run/netns/$1" \
        --bind="$hosts/$1/raw:/raw" --bind-ro="$work/debs:/debs"
}

boot() {
    local host
    for host; do
        [ -d "$hosts/$host" ] || make_host "$host"
        mkdir -p "$group/$host"
        ip -n "$host" address flush dev eth0
        ip -n "$host" address flush dev eth1
        start_host "$host" < /dev/null &> "$hosts/$host/console" &
    done
    for host; do eventually "$host" 'systemctl is-system-running | grep -E "running|degraded"'; done
}

# end_hosts SIGNAL HOST...: RTMIN+4 is a shutdown.
end_hosts() {
    local host pid
    for host in "${@:2}"; do
        if pid=$(init_of "$host"); then kill -s "$1" "$pid"; fi
    done
    for host in "${@:2}"; do
        while grep -qs 'populated 1' "$group/$host/cgroup.events"; do sleep 0.2; done
        [ ! -d "$group/$host" ] || find "$group/$host" -depth -type d -delete
    done
}

reboot_hosts() {
    end_hosts RTMIN+4 "$@"
    boot "$@"
}

remove_hosts() {
    end_hosts KILL $(ls "$hosts")
    [ ! -d "$group" ] || rmdir "$group"
}
