#!/bin/sh
# upgrade.sh [LAST [BEFORE_LAST]]: tests the rolling upgrade from the last release to this tree, and that the release before
# it is refused without harm (tests/cluster/upgrades/). The arguments are their programs.
# A program that is not named is built once from its commit in this repository, below target/released/.
set -eu
last=1ccd2ee80749c401775683dab30b8ffee26c0ca0
before_last=77ca5ea7f8c23579f30628eb5661d1985cd8432e

[ $# -le 2 ] || { echo "usage: upgrade.sh [LAST [BEFORE_LAST]]" >&2; exit 2; }
for program do
    [ -f "$program" ] && [ -x "$program" ] || { echo "upgrade.sh: $program is no program" >&2; exit 2; }
    shift
    set -- "$@" "$(realpath "$program")"
done
cd "$(dirname "$0")/../.."

CAIRN_RELEASED=${1:-$(tests/scripts/released.sh $last)}
CAIRN_UNSERVED=${2:-$(tests/scripts/released.sh $before_last)}
export CAIRN_RELEASED CAIRN_UNSERVED

cargo test --workspace --test cluster -- upgrades::upgrade upgrades::mixed_namenodes upgrades::unserved
