#!/usr/bin/env bash
# Usage: run.sh PERFORMANCE [FLAG...], where PERFORMANCE is the built command of that name.
# Installs Restate's server, builds its worker, and runs the experiment "restate" in a network namespace that has only loopback.
# The server looks for a newer release at every start, even with its telemetry switched off.
set -euo pipefail
performance=${1:?usage: run.sh PERFORMANCE [FLAG...]}
shift
here=$(cd "$(dirname "$0")" && pwd)
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
npm ci --prefix "$here" --ignore-scripts --no-audit --no-fund --prefer-offline >&2
go -C "$here" build -o "$tmp/worker" .
ln -s "$here"/node_modules/@restatedev/*/bin/restate-server "$tmp/server"
unshare --map-root-user --net sh -c 'ip link set lo up && exec "$@"' sh "$performance" experiment restate -restate "$tmp" "$@"
