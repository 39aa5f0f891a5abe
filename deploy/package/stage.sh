#!/bin/sh
# stage.sh PROGRAM ROOT ZSH_DIRECTORY: puts the files that both packages have below ROOT.
# ZSH_DIRECTORY is the distribution's directory for completions in /usr/share/zsh.
set -eu
umask 022
program=$(realpath -e "$1")
root=$(realpath -m "$2")
share=$root/usr/share
cd "$(dirname "$0")/../.."

install -D --strip "$program" "$root/usr/bin/cairn"
deploy/systemd/install.sh "$root"
install deploy/package/start-mounts deploy/package/stop-mounts deploy/package/restart-shares "$root/usr/lib/cairn"
# The configuration is no part of a package: dpkg would ask about the changes that `cairn init` makes.
mkdir -p "$root/etc/cairn" "$share/doc/cairn"

"$program" man "$share/man" >&2
gzip -9n "$share"/man/man?/*
for place in bash:bash-completion/completions/cairn "zsh:zsh/$3/_cairn" fish:fish/vendor_completions.d/cairn.fish; do
    file=$share/${place#*:}
    mkdir -p "${file%/*}"
    "$program" completions "${place%:*}" > "$file"
done

# The documents as they are here, so that their links work; those to the source code become plain text.
cp -r --no-preserve=mode --parents ./*.md LICENSE docs deploy bench/README.md "$share/doc/cairn"
find "$share/doc" -name '*.md' -exec sed -i -E 's#\[([^][]+)\]\((\.\./)*(tests|client)/[^)]*\)#\1#g' {} +
