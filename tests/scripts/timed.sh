#!/usr/bin/env bash
# Runs one test for nextest, and appends its times to the file $CAIRN_TEST_TIMES (`just test-times`).
# The CPU time includes a cluster's processes only for root: the test's PID namespace reaps them.
case " $* " in *" --list "*) exec "$@" ;; esac
program=${1##*/}
# nextest passes `--exact NAME`.
TIMEFORMAT="%R %U %S ${program%-*} $3"
{ time "$@" 2>&3 3>&-; } 3>&2 2>>"$CAIRN_TEST_TIMES"
