#!/usr/bin/env bash
# Usage: bench.sh [--seconds N | --memory N], with ASSENT_BIN and ASSENT_TEST_DSN set.
# Compares the SDK with hand-written calls in rounds of N seconds, or prints the heap after a warm-up and after N transactions.
set -euo pipefail
. "$(dirname "$0")/common.sh"
maven package -Dmaven.test.skip
exec java -cp "$(classpath)" $programs.Benchmark "$@"
