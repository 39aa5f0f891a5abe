#!/bin/bash
# run.sh [SCENARIO...]: tests the package on booted Debian hosts; without arguments, all of scenarios/.
# Needs root, loop devices, debootstrap, xfsprogs and dpkg-dev. What these variables do not name is built below target/hosts/:
#   CAIRN_HOSTS_IMAGE    a root directory from debootstrap
#   CAIRN_DEB            the package of this tree
#   CAIRN_RELEASED_DEB   the package of release 0.2.0, whose build needs cargo-deb and the whole history
set -euo pipefail
here=$(dirname "$(realpath "$0")")
checkout=$here/../..
built=$(realpath -m "${CARGO_TARGET_DIR:-$checkout/target}/hosts")
image=$(realpath -m "${CAIRN_HOSTS_IMAGE:-$built/image}")

if [ "${1:-}" = --inside ]; then
    work=$2
    . "$here/hosts.sh"
    . "$here/steps.sh"
    set_up_network
    trap '[ $? = 0 ] || print_journals; remove_hosts' EXIT
    . "$here/scenarios/$3.sh"
    exit
fi

[ $# -gt 0 ] || set -- $(basename -s .sh "$here"/scenarios/*.sh)
for name; do
    [ -f "$here/scenarios/$name.sh" ] || { echo "run.sh: $name is not in $here/scenarios" >&2; exit 2; }
done
[ $UID = 0 ] || { echo "run.sh: booting hosts needs root" >&2; exit 2; }
if [ ! -d "$image" ]; then
    rm -rf "$image.new"
    mkdir -p "$image.new"
    unshare --mount debootstrap --variant=minbase \
        --include=systemd,systemd-sysv,systemd-container,dbus,ifupdown,iproute2,fuse3,adduser,procps,nftables \
        "$(. /etc/os-release && echo "$VERSION_CODENAME")" "$image.new" \
        "$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)"
    mv "$image.new" "$image"
fi

released_package() {
    if [ ! -e "$built/released.deb" ]; then
        mkdir -p "$built/source"
        git -C "$checkout" archive c4d9b22 | tar -xmC "$built/source"
        env -u CARGO_TARGET_DIR "$built/source/deploy/debian/build.sh" --fast --output "$built/released.deb" >&2
    fi
    echo "$built/released.deb"
}

package=${CAIRN_DEB:-$("$checkout/deploy/debian/build.sh" --fast --output "$built")}
for name; do
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    install -D -m 644 "$package" "$work/debs/new.deb"
    if grep -q released.deb "$here/scenarios/$name.sh"; then
        cp "${CAIRN_RELEASED_DEB:-$(released_package)}" "$work/debs/released.deb"
    fi
    unshare --mount --net "$0" --inside "$work" "$name"
    rm -rf "$work"
    echo "$name: passed"
done
