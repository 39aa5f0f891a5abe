#!/bin/sh
# assemble.sh PROGRAM DIR: puts the files of the image into DIR: cairn, BusyBox, fusermount3, GSSAPI, and their libraries from this machine.
set -eu
umask 022
program=$1 root=$2/root
busybox=$(command -v busybox) || { echo "busybox is missing; install it" >&2; exit 1; }
fusermount=$(command -v fusermount3) || { echo "fusermount3 is missing; install fuse3" >&2; exit 1; }
# Loaded at run time, so ldd does not list it. It has to match the program's C library.
libc=$(ldd "$program" | grep -o '/[^ ]*/libc\.so[^ ]*') || libc=
gssapi=${libc:+${libc%/*}/libgssapi_krb5.so.2}
[ -z "$gssapi" ] || [ -e "$gssapi" ] || { echo "$gssapi is missing; install libgssapi-krb5-2 or krb5-libs" >&2; exit 1; }

install -d -m 750 "$2/home/cairn"
install -d "$root/bin" "$root/etc" "$root/mnt" "$root/usr/bin" "$root/var/lib"
# Kerberos keeps its replay cache in /var/tmp.
install -d -m 1777 "$root/tmp" "$root/var/tmp"
install -s "$program" "$root/usr/bin/cairn"
install "$(dirname "$0")/cairn-try" "$root/usr/bin"
# For mounts by other users than root.
install -m 4755 "$fusermount" "$root/usr/bin"
install "$busybox" "$root/bin/busybox"
for applet in $("$busybox" --list); do
    [ "$applet" = busybox ] || ln -s busybox "$root/bin/$applet"
done

libraries=$(for one in "$program" "$busybox" "$fusermount" "$gssapi"; do ldd "$one" 2> /dev/null || true; done | grep -o '/[^ ]*' | sort -u)
# Before version 2.34, the C library loads these to look names up.
for library in $libraries "$gssapi" "${libc%/*}/libnss_files.so.2" "${libc%/*}/libnss_dns.so.2" "${libc%/*}/libresolv.so.2"; do
    [ ! -e "$library" ] || install -D "$library" "$root$library"
done

printf '%s\n' root:x:0:0::/:/bin/sh cairn:x:999:999::/var/lib/cairn:/bin/sh nobody:x:65534:65534::/:/bin/false > "$root/etc/passwd"
printf '%s\n' root:x:0: cairn:x:999: nogroup:x:65534: > "$root/etc/group"
echo 'hosts: files dns' > "$root/etc/nsswitch.conf"
