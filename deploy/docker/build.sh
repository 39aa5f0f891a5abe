#!/bin/sh
# build.sh [NAME [PROGRAM]]: builds the image NAME (cairnfs) with Buildah, and pulls nothing. Without PROGRAM, it builds cairn first.
# Needs buildah 1.27, busybox, fuse3, libgssapi-krb5-2 and strip(1). `buildah push` takes the image to a registry or into an archive.
set -eu
here=$(dirname "$0")
name=${1:-cairnfs} program=${2:-}
if [ -z "$program" ]; then
    program=$(cd "$here/../.." && cargo build --release --locked -p cairn && realpath "${CARGO_TARGET_DIR:-target}/release/cairn")
fi
stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
"$here/assemble.sh" "$program" "$stage/image"
buildah build --pull-never --isolation chroot --build-context build="$stage" --file "$here/Dockerfile" --tag "$name" "$here"
