#!/usr/bin/env bash
# Usage: build.sh VERSION OUTDIR. Writes the two jars, each with its POM inside.
set -euo pipefail
version=${1:?usage: build.sh VERSION OUTDIR}
mkdir -p "${2:?usage: build.sh VERSION OUTDIR}"
out=$(cd "$2" && pwd)
. "$(dirname "$0")/common.sh"

# A copy keeps stale classes out of the jars, and leaves the checkout's own build alone.
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
tar -C ../.. --exclude=target --exclude=.m2 --exclude=.flattened-pom.xml -cf - LICENSE sdk/sql/postgres.sql sdk/java | tar -C "$tmp" -xf -
cd "$tmp/sdk/java"
maven package --projects assent-spring-boot-starter --also-make -Dmaven.test.skip -Drevision="$version" \
  ${SOURCE_DATE_EPOCH:+-Dproject.build.outputTimestamp="$SOURCE_DATE_EPOCH"}
cp assent-*/target/assent-*-"$version".jar "$out"
