#!/usr/bin/env bash
# Format, lints, types and tests of the scripts here, of docs/links.py, and of tests/scripts/, tests/regressions/ and tests/fixtures/.
# Needs Python 3.11 with venv; installs ruff and mypy below target/.
set -euo pipefail
cd "$(dirname "$0")"
tools=../../target/python-checks
[ -x "$tools/bin/pip" ] || python3 -m venv "$tools"
"$tools/bin/pip" install --quiet --disable-pip-version-check ruff==0.17.8 mypy==2.5.0
"$tools/bin/ruff" format --no-cache --config pyproject.toml --check . ../../docs/links.py ../../tests/scripts ../../tests/regressions ../../tests/fixtures
"$tools/bin/ruff" check --no-cache --config pyproject.toml . ../../docs/links.py ../../tests/scripts ../../tests/regressions ../../tests/fixtures
"$tools/bin/mypy" --cache-dir "$tools/mypy-cache"
"$tools/bin/mypy" --cache-dir "$tools/mypy-cache" ../../docs/links.py ../../tests/scripts/affected.py
"$tools/bin/mypy" --cache-dir "$tools/mypy-cache" ../../tests/regressions
python3 -B -m unittest
python3 -B -m unittest discover --start-directory ../../tests/scripts
python3 -B -m unittest discover --start-directory ../../tests/regressions
