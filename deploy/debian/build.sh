#!/bin/sh
# Builds the Debian package in target/debian, and prints its path. Needs dpkg-dev. ../package/options.sh has the options.
set -eu
. "$(dirname "$0")/../package/options.sh"

root=$work/debian/cairn
share=$root/usr/share
deploy/package/stage.sh "$program" "$root" vendor-completions
mkdir "$root/DEBIAN"
gzip -9n < CHANGELOG.md > "$share/doc/cairn/changelog.gz"
{ printf 'Copyright: The CairnFS developers\n\n'; cat LICENSE; } > "$share/doc/cairn/copyright"

version=$version-1
architecture=$(dpkg --print-architecture)
touch "$work/debian/control"
libraries=$(cd "$work" && dpkg-shlibdeps -O debian/cairn/usr/bin/cairn)
libraries=${libraries#shlibs:Depends=}
cat deploy/debian/control - > "$root/DEBIAN/control" << END
Version: $version
Architecture: $architecture
Installed-Size: $(du -sk --apparent-size "$root/usr" | cut -f1)
Depends: adduser${libraries:+, $libraries}
END
install deploy/debian/preinst deploy/debian/postinst deploy/debian/prerm deploy/debian/postrm "$root/DEBIAN"
install -m 644 deploy/debian/triggers "$root/DEBIAN"
(cd "$root" && find usr -type f -exec md5sum {} + | LC_ALL=C sort -k2 > DEBIAN/md5sums)
package=${output:-$target/debian}/cairn_${version}_$architecture.deb
mkdir -p "$(dirname "$package")"
if [ -n "$fast" ]; then compression='-Zgzip -z1'; else compression=-Zxz; fi
dpkg-deb --root-owner-group $compression --build "$root" "$package" >&2
echo "$package"
