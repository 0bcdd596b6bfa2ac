#!/usr/bin/env bash
# Starts the Java service of the transfer across all SDKs. With --build, only builds it.
set -euo pipefail
. "$(dirname "$0")/common.sh"
if [ "${1:-}" = --build ]; then
  maven package -Dmaven.test.skip
  exit
fi
exec java "${quick[@]}" -cp "$(classpath)" $programs.Relay
