#!/usr/bin/env bash
# Checks that the simulation finds planted bugs. Each patch in this directory removes a safeguard. The script applies one
# patch at a time to a separate worktree, builds it, and runs the scenarios and seeds of the gate until one fails. It fails
# if they miss a patch: that one needs a scenario (tests/simulation/src/scenarios/).
#
#   tests/simulation/mutations/check.sh [NAME...]     SEEDS=2000: that many seeds instead of the gate     JOBS=2: parallel runs
set -euo pipefail

root=$(git -C "$(dirname "$0")" rev-parse --show-toplevel)
here=$root/tests/simulation/mutations
jobs=${JOBS:-$(nproc)} runs=(--gate)
if [ -n "${SEEDS:-}" ]; then runs=(--seeds "0..$SEEDS"); fi
# The same directory for all patches, so that crates without a patch are built once.
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$root/target/mutations}
tree=$CARGO_TARGET_DIR/tree

names=("$@")
if [ ${#names[@]} -eq 0 ]; then
    # By the file that they change, so that most steps rebuild one crate and not two.
    mapfile -t names < <(cd "$here" && grep -m 1 '^+++' -- *.patch | sort -k 2 | sed 's/\.patch:.*//')
fi

mkdir -p "$CARGO_TARGET_DIR"
git -C "$root" worktree prune
if [ -d "$tree" ]; then
    git -C "$tree" reset -q --hard
    git -C "$tree" checkout -q --detach "$(git -C "$root" rev-parse HEAD)"
else
    git -C "$root" worktree add -q --detach "$tree" HEAD
fi

# With the assertions and the features of the gate, which has to find the bugs. Optimized, because it runs once for each patch.
export CARGO_PROFILE_DEV_OPT_LEVEL=s CARGO_PROFILE_DEV_LTO=off
build() { (cd "$tree" && CARGO_INCREMENTAL=1 cargo build -q --workspace --bin cairn-sim); }
simulate() { "$CARGO_TARGET_DIR/debug/cairn-sim" "$@" --jobs "$jobs"; }

# Runs the part of the gate that the manual names for a patch. That saves minutes if it still finds the bug.
simulate_listed() {
    local listed
    listed=$(sed -n "s/^| .$1. |.*| \(.*\) |\$/\1/p" "$root/docs/internals/decisions/0009-simulation.md" | tr -d '`')
    if [ -n "${SEEDS:-}" ] || [ -z "$listed" ]; then return 0; fi
    case $listed in
        seed\ *) simulate --seeds 0..10 ;;
        *) simulate --scenario "$listed" ;;
    esac
}

# A run that fails anyway would seem to find every bug.
build
if ! simulate "${runs[@]}" >&2; then
    echo "no patch is checked: the simulation fails without one" >&2
    exit 1
fi

undetected=0
echo "| patch | planted bug | found by | violation |"
echo "|---|---|---|---|"
for name in "${names[@]}"; do
    git -C "$tree" reset -q --hard
    git -C "$tree" apply --recount "$here/$name.patch"
    build
    output=$(simulate_listed "$name" && simulate "${runs[@]}" || true)
    run=$(sed -n '/: FAILED/{s/: FAILED.*//; s/^scenario \(.*\)/`\1`/; p; q}' <<<"$output")
    bug=$(head -n 1 "$here/$name.patch")
    if [ -z "$run" ]; then
        undetected=$((undetected + 1))
        echo "| \`$name\` | $bug | nothing | |"
    else
        violation=$(sed -n '/^  /{s/^ *//; s/|/\\|/g; p; q}' <<<"$output" | cut -c 1-160)
        echo "| \`$name\` | $bug | $run | $violation |"
    fi
done
git -C "$tree" reset -q --hard
if [ "$undetected" -gt 0 ]; then
    echo "the simulation missed $undetected of the planted bugs" >&2
    exit 1
fi
