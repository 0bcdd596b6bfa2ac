#!/usr/bin/env bash
# Usage: build.sh VERSION OUTDIR. Writes the two jars, each with its POM inside.
set -euo pipefail
version=${1:?usage: build.sh VERSION OUTDIR}
mkdir -p "${2:?usage: build.sh VERSION OUTDIR}"
out=$(cd "$2" && pwd)
. "$(dirname "$0")/common.sh"

tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
copy_sources "$tmp"
cd "$tmp/sdk/java"
maven package --projects assent-spring-boot-starter --also-make -Dmaven.test.skip -Drevision="$version" \
  ${SOURCE_DATE_EPOCH:+-Dproject.build.outputTimestamp="$SOURCE_DATE_EPOCH"}
cp assent-*/target/assent-*-"$version".jar "$out"
