#!/usr/bin/env bash
# Installs Node.js into bin/node, for systems whose own is too old. The Makefile puts it on the PATH.
# It comes from conda-forge if a conda program is installed, and otherwise from nodejs.org or $NODEJS_ORG_MIRROR.
set -euo pipefail

major=22
dir=$(cd "$(dirname "$0")/.." && pwd)/bin/node

echo "installing for the tests: Node.js $major"
rm -rf "$dir"
trap '[ $? -eq 0 ] || rm -rf "$dir"' EXIT
if conda=$(command -v micromamba || command -v mamba || command -v conda); then
	"$conda" create --yes --quiet --prefix "$dir" --override-channels --channel conda-forge "nodejs=$major" >/dev/null
	exit
fi

platform=$(uname -s | tr '[:upper:]' '[:lower:]')-$(uname -m | sed 's/x86_64/x64/; s/aarch64/arm64/')
url=${NODEJS_ORG_MIRROR:-https://nodejs.org/dist}/latest-v$major.x
mkdir -p "$dir"
cd "$dir"
if ! checksum=$(curl -fsSL "$url/SHASUMS256.txt" | grep -E " node-v[0-9.]+-$platform\.tar\.gz$"); then
	echo "Found no Node.js for $platform at $url. Set NODEJS_ORG_MIRROR, or put Node.js $major on the PATH." >&2
	exit 1
fi
archive=${checksum##* }
curl -fsSL -o "$archive" "$url/$archive"
if command -v sha256sum >/dev/null; then sha256=(sha256sum); else sha256=(shasum -a 256); fi
"${sha256[@]}" -c <<<"$checksum" >/dev/null
tar -xzf "$archive" --strip-components 1 --no-same-owner
rm "$archive"
