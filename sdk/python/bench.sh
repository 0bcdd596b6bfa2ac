#!/bin/sh
# Compares the SDK with hand-written HTTP calls: bench.sh [--seconds N] [--rounds N] [--memory TRANSACTIONS]
set -eu
: "${ASSENT_BIN:?the assent binary}" "${ASSENT_TEST_DSN:?the URL of a disposable PostgreSQL server}"
cd "$(dirname "$0")"
. ./prepare.sh
PYTHONPATH=tests exec python tests/programs/bench.py "$@"
