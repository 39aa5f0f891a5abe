#!/bin/bash
# run.sh [SCENARIO...]: tests the package on booted Debian hosts; without arguments, all of scenarios/.
# Needs root, loop devices, debootstrap, xfsprogs, dpkg-dev and restic. What these variables do not name is built below target/hosts/:
#   CAIRN_HOSTS_IMAGE    a root directory from debootstrap, with the `packages` below
#   CAIRN_DEB            the package of this tree
#   CAIRN_RELEASED_DEB   the package to upgrade from; else that of the last release, whose build needs the whole history
set -euo pipefail
last_release=1ccd2ee8
packages=systemd,systemd-sysv,systemd-container,dbus,ifupdown,iproute2,fuse3,adduser,procps,nftables
packages+=,curl,jq,openssh-server,exim4-daemon-light
here=$(dirname "$(realpath "$0")")
checkout=$here/../..
built=$(realpath -m "${CARGO_TARGET_DIR:-$checkout/target}/hosts")
image=$(realpath -m "${CAIRN_HOSTS_IMAGE:-$built/image-$(cksum <<< $packages | cut -d " " -f 1)}")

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
    unshare --mount debootstrap --variant=minbase --include=$packages \
        "$(. /etc/os-release && echo "$VERSION_CODENAME")" "$image.new" \
        "$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)"
    mv "$image.new" "$image"
fi

# build_release COMMIT: makes $built/COMMIT/COMMIT.deb.
build_release() {
    local tree=$built/$1 made
    [ ! -e "$tree/$1.deb" ] || return 0

    mkdir -p "$tree"
    git -C "$checkout" archive "$1" | tar -xmC "$tree"
    # The release names its package itself, and prints the path.
    made=$(cd "$tree" && env -u CARGO_TARGET_DIR deploy/debian/build.sh --fast --output "$tree" | tail -n 1)
    mv "$made" "$tree/$1.deb"
}

# run_scenario NAME [RELEASED_PACKAGE]
run_scenario() {
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    install -D -m 644 "$package" "$work/debs/new.deb"
    [ $# = 1 ] || cp "$2" "$work/debs/released.deb"
    unshare --mount --net "$0" --inside "$work" "$1"
    rm -rf "$work"
    echo "$1${2:+ from ${2##*/}}: passed"
}

package=${CAIRN_DEB:-$("$checkout/deploy/debian/build.sh" --fast --output "$built")}
for name; do
    if ! grep -q released.deb "$here/scenarios/$name.sh"; then
        run_scenario "$name"
    elif [ -n "${CAIRN_RELEASED_DEB:-}" ]; then
        run_scenario "$name" "$CAIRN_RELEASED_DEB"
    else
        build_release $last_release
        run_scenario "$name" "$built/$last_release/$last_release.deb"
    fi
done
