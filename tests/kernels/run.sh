#!/bin/bash
# run.sh [VERSION [FILTER...]]: runs cluster tests on Debian's Linux 6.1 or 6.12 under QEMU; without arguments, on both.
# Needs Debian 12 on x86-64, with apt's package lists, qemu-system-x86, cpio, kmod and xz-utils. The kernels are downloaded
# once, into target/kernels/. The guest has no network device, and sees this machine's directories read-only.
#   CAIRN_KERNELS_SECONDS   the time after which a guest is stopped (3600)
set -euo pipefail
umask 022
PATH=$PATH:/usr/sbin
here=$(dirname "$(realpath "$0")")
checkout=$(realpath "$here/../..")
target=$(realpath -ms "${CARGO_TARGET_DIR:-$checkout/target}")
unpacked=$target/kernels

# Emulation is about 20 times slower, and the harness still allows a wait 90 s and a test 15 minutes. So these are few.
default_filters=(
    several_mounts::kernel_caches::a_write_behind_the_bytes_of_another_mount_leaves_no_zeros
    several_mounts::kernel_caches::changed_pages_are_written_back_before_an_unlock
    several_mounts::locking::locks_hold_across_mounts
    mounts::mapped::a_lock_on_another_file_orders_stores_and_writes
    mounts::mount_rules::
    mount_failures::succession::replay::another_mount_waits_for_the_replay_and_sees_all_of_it
)

fail() {
    echo "run.sh: $*" >&2
    exit 2
}

# unpack PACKAGE DIRECTORY
unpack() {
    (cd "$work" && apt-get download -q "$1")
    dpkg-deb --extract "$work/$1"_*.deb "$work/$1"
    mv -T "$work/$1" "$2"
}

# fetch_kernel VERSION: sets `kernel` to its directory, and `release`.
fetch_kernel() {
    local metapackage=linux-image-$1-amd64 package
    [ "$1" != 6.1 ] || metapackage=linux-image-amd64
    kernel=$unpacked/$1
    if [ ! -d "$kernel" ]; then
        package=$(apt-cache depends "$metapackage" | grep -oP "Depends: \Klinux-image-$1\..*") ||
            fail "apt knows no Linux $1; run apt-get update on Debian 12"
        unpack "$package" "$kernel"
    fi
    [ -d "$kernel/lib" ] || ln -s usr/lib "$kernel/lib"
    release=$(ls "$kernel/lib/modules")
    [ -f "$kernel/lib/modules/$release/modules.dep" ] || depmod -b "$kernel" "$release"
}

# Writes $work/initrd, with the files that init.sh reads.
build_initrd() {
    local root=$work/$release module name
    mkdir -p "$root"/{busybox,dev,etc,modules,proc,root,run,sys,tmp}
    ln -s usr/{bin,sbin,lib,lib64} "$root"
    cp "$unpacked/busybox/bin/busybox" "$root/busybox"
    cp "$here/init.sh" "$root/init"
    cp -a /etc/{alternatives,ld.so.cache} "$root/etc"
    cp /usr/share/base-passwd/passwd.master "$root/etc/passwd"
    cp /usr/share/base-passwd/group.master "$root/etc/group"
    echo '127.0.0.1 localhost guest' >"$root/etc/hosts"
    ln -s /proc/mounts "$root/etc/mtab"

    modprobe -d "$kernel" -S "$release" -a --show-depends virtio_pci 9pnet_virtio 9p fuse veth |
        awk '$1 == "insmod" && !seen[$2]++ { print $2 }' |
        while read -r module; do
            name=$(basename "$module" .xz)
            xz -dcf "$module" >"$root/modules/$name"
            echo "$name"
        done >"$root/modules/order"

    printf '%s\n' "${shares[@]}" >"$root/shares"
    printf '%q ' env -C "$checkout" "$tests" --test-threads=1 --color=never "${filters[@]}" >"$root/command"
    (cd "$root" && find . | cpio --quiet -o -H newc -R 0:0) >"$work/initrd"
}

# Boots the guest and prints its console. Succeeds if the tests have passed.
boot() {
    local options=() index
    [ ! -w /dev/kvm ] || options+=(-accel kvm)
    options+=(-accel tcg)
    for index in "${!shares[@]}"; do
        options+=(-virtfs "local,path=${shares[index]//,/,,},mount_tag=share$index,security_model=none,readonly=on")
    done
    timeout --foreground --verbose "${CAIRN_KERNELS_SECONDS:-3600}" qemu-system-x86_64 "${options[@]}" \
        -cpu max -smp 2 -m 2048 -nodefaults -nic none -display none -serial stdio -no-reboot \
        -kernel "$kernel/boot/vmlinuz-$release" -initrd "$work/initrd" \
        -append 'console=ttyS0 quiet loglevel=1 panic=-1 mitigations=off' </dev/null | tee "$work/console"
    grep -q '^guest exit code 0' "$work/console"
}

case ${1:-} in
'') versions=(6.1 6.12) ;;
6.1 | 6.12) versions=("$1") ;;
*) fail "usage: run.sh [6.1|6.12 [FILTER...]]" ;;
esac
filters=("${@:2}")
[ $# -gt 1 ] || filters=("${default_filters[@]}")
for program in qemu-system-x86_64 cpio modprobe xz; do
    command -v "$program" >/dev/null || fail "$program is not installed; run just install-test-tools"
done

cd "$checkout"
tests=$(cargo test --workspace --test cluster --no-run --target-dir "$target" --message-format=json-render-diagnostics |
    grep -oP '"executable":"\K[^"]*/cluster-\w+(?=")')
# A renamed test would otherwise drop out unnoticed.
for filter in "${filters[@]}"; do
    [[ $("$tests" --list "$filter") == *': test'* ]] || fail "no test matches $filter"
done

# The tests have the paths of the checkout and of the program compiled in.
shares=(/usr "$checkout" "$(realpath "$target")")
[ "${shares[-1]}" = "$target" ] || shares+=("$target")

mkdir -p "$unpacked"
work=$(mktemp -d -p "$unpacked")
trap 'rm -rf "$work"' EXIT
# Not installed, because it conflicts with the package busybox.
[ -d "$unpacked/busybox" ] || unpack busybox-static "$unpacked/busybox"

result=0
for version in "${versions[@]}"; do
    fetch_kernel "$version"
    build_initrd
    if boot; then
        echo "Linux $release: passed"
    else
        echo "Linux $release: FAILED"
        result=1
    fi
done
exit $result
