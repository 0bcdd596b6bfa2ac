#!/usr/bin/env bash
# Usage: api.sh RELEASE, after `maven package`. Builds the release's jars, and prints how today's are incompatible with them.
set -euo pipefail
release=${1:?usage: api.sh RELEASE}
. "$(dirname "$0")/common.sh"

(cd "$release" && maven package --projects assent-spring-boot-starter --also-make -Dmaven.test.skip >&2)
jars() { printf '%s:' "$1"/assent-*/target/assent-*-0.0.0-dev.jar; }
java "${quick[@]}" -cp "integration/target/test-classes:$(cat integration/target/api-classpath)" $programs.ApiCheck \
  "$(jars "$release")" "$(jars "$sdk")"
