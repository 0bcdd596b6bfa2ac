#!/usr/bin/env bash
# Usage: bench-jta.sh [--short], with the variables below set. `make bench-jta` starts the servers.
# Compares the JTA manager with Narayana, on plain JDBC and through Spring with Hibernate.
set -euo pipefail
: "${ASSENT_BIN:?the assent binary}" "${ASSENT_TEST_DSN:?a postgres:// URL of a local superuser}" "${ASSENT_TEST_SECOND_DSN:?another server}"
# shellcheck source=sdk/java/common.sh
. "$(dirname "$0")/common.sh"
maven package -Pjta-benchmark --projects jta-benchmark --also-make -Dmaven.test.skip
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
java -Xms512m -Xmx512m -XX:+UseParallelGC -cp "jta-benchmark/target/classes:$(cat jta-benchmark/target/classpath)" \
  -Dnarayana.log="$tmp" io.github.assenttx.benchmark.JtaBenchmark "$@"
