#!/bin/sh
# Installs the pinned dependencies unless they are current, and compiles the package.
set -eu
cd "$(dirname "$0")/.."
if ! cmp -s package-lock.json node_modules/.installed-lock; then
	npm ci --prefer-offline --no-audit --no-fund --ignore-scripts >&2
	cp package-lock.json node_modules/.installed-lock
fi
npm run --silent build >&2
