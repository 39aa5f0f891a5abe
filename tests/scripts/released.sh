#!/bin/sh
# released.sh COMMIT: prints the path of a release's program. It is built once from its commit, below target/released/.
set -eu
commit=$1
cd "$(dirname "$0")/../.."
built=$(realpath -m "${CARGO_TARGET_DIR:-target}/released")
dir=$built/$commit

if [ ! -x "$dir/cairn" ]; then
    if ! git cat-file -e "$commit^{commit}" 2> /dev/null; then
        echo "released.sh: the history lacks $commit; run \`git fetch --unshallow\`, or name the programs" >&2
        exit 2
    fi
    rm -rf "$dir"
    mkdir -p "$dir/source"
    git archive --output "$dir/source.tar" "$commit"
    # With the present time: the releases share their dependencies' build, and Cargo compares times.
    tar -xmf "$dir/source.tar" -C "$dir/source"
    (cd "$dir/source" && cargo build --locked --bin cairn --target-dir "$built/build" >&2)
    cp "$built/build/debug/cairn" "$dir/cairn.new"
    mv "$dir/cairn.new" "$dir/cairn"
    rm -rf "$dir/source" "$dir/source.tar"
fi
echo "$dir/cairn"
