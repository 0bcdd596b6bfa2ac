#!/bin/sh
# Starts this language's part in the transfer across all SDKs. With --build, it only builds that.
set -eu
cd "$(dirname "$0")"
[ "${1-}" != --build ] || exec scripts/prepare.sh
exec node test/programs/relay.js
