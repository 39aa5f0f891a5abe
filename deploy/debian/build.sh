#!/bin/sh
# Builds the Debian package: the program, then what is written about it out of itself, then the package.
# PROFILE=dev takes a quick build instead of an optimised one. Needs cargo-deb (`cargo install cargo-deb`).
set -eu
cd "$(dirname "$0")/../.."
profile=${PROFILE:-release}
target=${CARGO_TARGET_DIR:-target}
cargo build --profile "$profile" -p cairn
case $profile in dev) built=$target/debug ;; *) built=$target/$profile ;; esac

# Cargo.toml names these files as parts of the package.
made=target/package
rm -rf "$made"
mkdir -p "$made/completions" "$made/bin" "$made/sbin" "$made/doc"
# mount(8) and umount(8) find their helpers under these names.
ln -s "$(realpath "$built/cairn")" "$made/bin/cairn"
for helper in mount.cairn mount.fuse.cairn umount.cairn umount.fuse.cairn; do
    ln -s ../bin/cairn "$made/sbin/$helper"
done
"$built/cairn" man "$made/man"
gzip -9n "$made"/man/man1/*.1 "$made"/man/man5/*.5
# The documents as they are here, so that their links work; those to the source code become plain text.
cp -r ./*.md LICENSE docs deploy "$made/doc"
install -D -m 644 bench/README.md "$made/doc/bench/README.md"
find "$made/doc" -name '*.md' -exec sed -i -E 's#\[([^][]+)\]\((\.\./)*(tests|client)/[^)]*\)#\1#g' {} +
# Debian's name for the changelog of the program itself.
gzip -9n < "$made/doc/CHANGELOG.md" > "$made/doc/changelog.gz"
for shell in bash zsh fish; do
    "$built/cairn" completions "$shell" > "$made/completions/$shell"
done
cargo deb --profile "$profile" --no-build "$@"
