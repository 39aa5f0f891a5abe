#!/bin/sh
# upgrade.sh [PROGRAM...]: tests the rolling upgrade from each release to this tree (tests/cluster/upgrades/upgrade.rs).
# Without programs, each release is built once from its commit in this repository, below target/released/.
set -eu
releases="6729d0d48526b4afca6f006e448d54166babb972 d2358459244bdac0e164ae8f38a050be3289c13b c4d9b221f7fe5dd5e37f4c95dd972116f5600f5b
    3ac985cf8cc52a1ac913d438228e8ccdb15bb7d3 390696786bdc0bc57ec55c0e4aacb756ee5375e4 77ca5ea7f8c23579f30628eb5661d1985cd8432e"

for program do
    [ -f "$program" ] && [ -x "$program" ] || { echo "upgrade.sh: $program is no program" >&2; exit 2; }
    shift
    set -- "$@" "$(realpath "$program")"
done
cd "$(dirname "$0")/../.."

if [ $# = 0 ]; then
    for commit in $releases; do
        program=$(tests/scripts/released.sh "$commit")
        set -- "$@" "$program"
    done
fi

for program do
    echo "upgrade from $program"
    CAIRN_RELEASED=$program cargo test --workspace --test cluster -- \
        upgrades::upgrade::a_released_cluster upgrades::mixed_namenodes space::storage_classes::released
done
