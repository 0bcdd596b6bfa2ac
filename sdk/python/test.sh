#!/bin/sh
# Runs every check of the Python SDK. With ASSENT_TEST_MATRIX=whole, each adapter gets both conformance suites,
# tests are repeated with the oldest supported libraries, and add-ons are tested, which needs redis-server.
set -eu
: "${ASSENT_BIN:?the assent binary}" "${ASSENT_TEST_DSN:?the URL of a disposable PostgreSQL server}"
: "${ASSENT_TEST_UNPREPARED_DSN:?the URL of a disposable server with max_prepared_transactions = 0}"
: "${ASSENT_TEST_MARIADB_DSN:?the mysql:// URL of a disposable MariaDB database}"
cd "$(dirname "$0")"
. ./prepare.sh

ruff check .
ruff format --check .

runs='participant:django client:sqlalchemy-async'
if [ "${ASSENT_TEST_MATRIX:-}" = whole ]; then
	runs="$runs participant:sqlalchemy participant:sqlalchemy-async client:sqlalchemy client:django"
fi

conformance() {
	for run in $runs; do
		suite=${run%:*} adapter=${run#*:}
		echo "conformance: $suite with $adapter"
		"$ASSENT_BIN" conformance "$suite" --dsn "$ASSENT_TEST_DSN" -- python "tests/conformance/$suite.py" "$adapter" || return
	done
}

# The suites mostly wait, so they run beside the other checks. They run one at a time, which keeps
# the number of connections low.
log=$(mktemp)
trap 'rm -f "$log"' EXIT
conformance >"$log" 2>&1 &
suites=$!
status=0
mypy || status=1
../check-api.sh python python tests/api.py || status=1
pytest -q || status=1
if [ "${ASSENT_TEST_MATRIX:-}" = whole ]; then
	with_oldest='branch_savepoints client differential_sqlalchemy failures local_commit local_work lock_waits private_members'
	with_oldest="$with_oldest other_databases recorder reserve_first savepoints scenarios sqlalchemy stop"
	with_oldest="$with_oldest differential_django django_blocks django_counters django_signals"
	# The SDK recognizes a library by the directory site-packages in its path.
	uv pip install --quiet --python .venv --no-deps --target .venv/oldest/site-packages --requirement requirements-oldest.txt || status=1
	# shellcheck disable=SC2046,SC2086 # lists of words
	PYTHONPATH=$PWD/.venv/oldest/site-packages pytest -q $(printf 'tests/test_%s.py ' $with_oldest) || status=1
	uv pip install --quiet --python .venv --no-deps --target .venv/addons --requirement requirements-addons.txt || status=1
	PYTHONPATH=$PWD/.venv/addons pytest -q tests/addons || status=1
fi
if wait $suites; then
	grep -E '^conformance: |passed' "$log"
else
	cat "$log"
	status=1
fi
exit $status
