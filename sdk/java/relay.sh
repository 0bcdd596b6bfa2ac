#!/usr/bin/env bash
# Starts the Java service of the transfer across all SDKs. With --build, only builds it.
# With --spring FRAMEWORK, starts a service of the transfer on MySQL instead.
# With --joint SERVICE=URL..., starts a pod of the audit of joint commits.
set -euo pipefail
. "$(dirname "$0")/common.sh"
if [ "${1:-}" = --build ]; then
  maven package -Dmaven.test.skip
  exit
elif [ "${1:-}" = --spring ]; then
  exec java "${quick[@]}" -cp "$(classpath)" io.github.assenttx.sample.SpringRelay "$2"
elif [ "${1:-}" = --joint ]; then
  exec java "${quick[@]}" -cp "$(classpath)" $programs.JointPod "${@:2}"
fi
exec java "${quick[@]}" -cp "$(classpath)" $programs.Relay
