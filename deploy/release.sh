#!/bin/sh
# Builds the tarball, the Debian package, the RPM, the image and the chart for this machine's architecture,
# with their checksums, in target/dist/. PROFILE=dev takes a quick build instead of an optimized one.
# Needs cargo-zigbuild, Helm, and what each build.sh names; `just install-release-tools` has them.
set -eu
umask 022
cd "$(dirname "$0")/.."
oldest_glibc=2.28
profile=${PROFILE:-release}
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
triple=$(uname -m)-unknown-linux-gnu
PATH=$PWD/target/release-tools/bin:$PATH

fail() { echo "release not built: $*" >&2; exit 1; }
for tool in cargo-zigbuild helm buildah busybox fusermount3 objdump dpkg-deb rpmbuild; do
    command -v "$tool" > /dev/null || fail "$tool is missing; see docs/internals/releasing.md"
done
version=$(cargo pkgid -p cairn | sed 's/.*[#@]//')
for key in version appVersion; do
    grep -qx "$key: $version" deploy/helm/cairnfs/Chart.yaml || fail "the chart's $key is not $version; update Chart.yaml"
done
[ "${TAG:-v$version}" = "v$version" ] || fail "the tag is $TAG, but the version is $version; update Cargo.toml"

# Zig links against the symbols of an older C library than the one installed.
cargo zigbuild --locked --profile "$profile" -p cairn --target "$triple.$oldest_glibc"
case $profile in dev) program=$target/$triple/debug/cairn ;; *) program=$target/$triple/$profile/cairn ;; esac
needed=$({ objdump -T "$program" | grep -o 'GLIBC_[0-9.]*'; echo "GLIBC_$oldest_glibc"; } | sort -V | tail -n 1)
[ "$needed" = "GLIBC_$oldest_glibc" ] || fail "the program needs $needed; find the symbol with objdump -T"

stage=$(mktemp -d "$target/dist.XXXXXX")
trap 'rm -rf "$stage"' EXIT
name=cairnfs-$version-$(uname -m)-linux
tree=$stage/$name dist=$stage/dist
mkdir "$tree" "$tree/completions" "$dist"

install -D -s "$program" "$tree/bin/cairn"
cp -r --parents ./*.md LICENSE docs deploy bench/README.md "$tree"
"$program" man "$tree/man"
for shell in bash zsh fish; do
    "$program" completions "$shell" > "$tree/completions/cairn.$shell"
done
tar -C "$stage" --sort=name --owner=0 --group=0 --numeric-owner -czf "$dist/$name.tar.gz" "$name"

PROGRAM=$program OUTPUT=$dist deploy/debian/build.sh
PROGRAM=$program OUTPUT=$dist deploy/rpm/build.sh
deploy/docker/build.sh "cairnfs:$version" "$program"
buildah push "cairnfs:$version" "oci-archive:$dist/$name.oci.tar:cairnfs:$version"
helm package --destination "$dist" deploy/helm/cairnfs

(cd "$dist" && sha256sum -- * > ../SHA256SUMS && mv ../SHA256SUMS .)
# Only a complete release replaces the last one.
rm -rf "$target/dist"
mv "$dist" "$target/dist"
cat "$target/dist/SHA256SUMS"
