#!/bin/sh
# Usage: api.sh RELEASE. Compiles the release's package with today's tools, and prints how dist/ is incompatible with it.
set -eu
sdk=$(cd "$(dirname "$0")/.." && pwd)
ln -s "$sdk/node_modules" "$1/node_modules"
# The release was checked against the types of its own dependencies, which may have changed since.
config=$(jq '.compilerOptions.noCheck = true' "$1/tsconfig.json")
echo "$config" >"$1/tsconfig.json"
(cd "$1" && npm run --silent build >&2)
node "$sdk/scripts/api.js" "$1" "$sdk"
