#!/bin/sh
# Lints and tests the SDK, and runs both conformance suites for each adapter.
set -eu
: "${ASSENT_BIN:?the assent binary}" "${ASSENT_TEST_DSN:?the URL of a disposable PostgreSQL server}"
: "${ASSENT_TEST_UNPREPARED_DSN:?the URL of a disposable server with max_prepared_transactions = 0}"
cd "$(dirname "$0")"
scripts/prepare.sh
node_modules/.bin/oxlint --deny-warnings src test scripts
node_modules/.bin/prettier --check src test scripts
node_modules/.bin/publint --strict --pack false
../check-api.sh typescript scripts/api.sh
node --test --test-reporter=spec test/*.test.js
for adapter in pg drizzle; do
	for suite in participant client; do
		echo "conformance: $suite with $adapter"
		"$ASSENT_BIN" conformance "$suite" --dsn "$ASSENT_TEST_DSN" -- node "test/programs/$suite.js" "$adapter"
	done
done
