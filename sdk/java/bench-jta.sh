#!/usr/bin/env bash
# Usage: bench-jta.sh ASSENT_BINARY DSN DSN [--short]. `make performance ARGS=narayana` runs it, and starts the servers.
# Compares Narayana with each way in which Assent moves money between two local PostgreSQL servers, and prints JSON.
# With the URLs of two MySQL servers, as in `make performance ARGS=narayana-mysql`, it compares only the JTA manager.
set -euo pipefail
export ASSENT_BIN=${1:?usage: bench-jta.sh ASSENT_BINARY DSN DSN [--short]}
shift
# shellcheck source=sdk/java/common.sh
. "$(dirname "$0")/common.sh"
maven package -Pjta-benchmark --projects jta-benchmark --also-make -Dmaven.test.skip >&2
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
java -Xms512m -Xmx512m -XX:+UseParallelGC -cp "jta-benchmark/target/classes:$(cat jta-benchmark/target/classpath)" \
  -Dscratch="$tmp" io.github.assenttx.benchmark.JtaBenchmark "$@"
