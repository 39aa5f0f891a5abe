#!/usr/bin/env bash
# Format, lints, types and tests of the scripts here. Needs Python 3.11 with venv; installs ruff and mypy below target/.
set -euo pipefail
cd "$(dirname "$0")"
tools=../../target/python-checks
[ -x "$tools/bin/pip" ] || python3 -m venv "$tools"
"$tools/bin/pip" install --quiet --disable-pip-version-check ruff==0.17.8 mypy==2.5.0
"$tools/bin/ruff" format --no-cache --check .
"$tools/bin/ruff" check --no-cache .
"$tools/bin/mypy" --cache-dir "$tools/mypy-cache"
python3 -B -m unittest
