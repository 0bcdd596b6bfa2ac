#!/bin/sh
# Lints and tests the SDK, and runs each conformance suite once. With ASSENT_TEST_MATRIX=whole, each adapter gets both suites.
set -eu
: "${ASSENT_BIN:?the assent binary}" "${ASSENT_TEST_DSN:?the URL of a disposable PostgreSQL server}"
: "${ASSENT_TEST_UNPREPARED_DSN:?the URL of a disposable server with max_prepared_transactions = 0}"
: "${ASSENT_TEST_MARIADB_DSN:?the mysql:// URL of a disposable MariaDB database}"
cd "$(dirname "$0")"
scripts/prepare.sh
node_modules/.bin/oxlint --deny-warnings src test scripts
node_modules/.bin/prettier --check src test scripts
node_modules/.bin/publint --strict --pack false
../check-api.sh typescript scripts/api.sh
scripts/prisma.sh
node --test --test-reporter=spec test/*.test.js

conformance() {
	echo "conformance: $1 with $2"
	"$ASSENT_BIN" conformance "$1" --run "${3-.}" --dsn "$ASSENT_TEST_DSN" -- node "test/programs/$1.js" "$2"
}
own='^(own|named|join|pool):' # the client's other cases never reach the adapter
conformance participant pg
conformance client pg
if [ "${ASSENT_TEST_MATRIX:-}" = whole ]; then
	conformance participant prisma
	conformance participant drizzle
	conformance client drizzle "$own"
	conformance client prisma "$own"
fi
