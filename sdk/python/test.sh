#!/bin/sh
# Runs every check of the Python SDK.
set -eu
: "${ASSENT_BIN:?the assent binary}" "${ASSENT_TEST_DSN:?the URL of a disposable PostgreSQL server}"
: "${ASSENT_TEST_UNPREPARED_DSN:?the URL of a disposable server with max_prepared_transactions = 0}"
: "${ASSENT_TEST_MARIADB_DSN:?the mysql:// URL of a disposable MariaDB database}"
cd "$(dirname "$0")"
. ./prepare.sh

ruff check .
ruff format --check .

conformance() {
	for adapter in sqlalchemy sqlalchemy-async django; do
		echo "conformance: $1 with $adapter"
		"$ASSENT_BIN" conformance "$1" --dsn "$ASSENT_TEST_DSN" -- python "tests/conformance/$1.py" "$adapter" || return
	done
}

# The suites mostly wait, so they run beside the other checks. The clients' run after the participants', which keeps
# the number of connections low.
log=$(mktemp)
trap 'rm -f "$log"' EXIT
(conformance participant && conformance client) >"$log" 2>&1 &
suites=$!
status=0
mypy || status=1
../check-api.sh python python tests/api.py || status=1
pytest -q || status=1
uv pip install --quiet --python .venv --no-deps --target .venv/oldest --requirement requirements-oldest.txt || status=1
PYTHONPATH=$PWD/.venv/oldest pytest -q -k 'not django' \
	tests/test_client.py tests/test_failures.py tests/test_local_commit.py tests/test_local_work.py tests/test_recorder.py \
	tests/test_reserve_first.py tests/test_savepoints.py tests/test_scenarios.py tests/test_sqlalchemy.py tests/test_stop.py || status=1
if wait $suites; then
	grep -E '^conformance: |passed' "$log"
else
	cat "$log"
	status=1
fi
exit $status
