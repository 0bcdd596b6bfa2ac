#!/bin/sh
# Builds the wheel: build.sh VERSION OUTDIR
set -eu
[ $# -eq 2 ] || { echo "usage: $0 VERSION OUTDIR" >&2; exit 2; }
mkdir -p "$2"
out=$(cd "$2" && pwd)
cd "$(dirname "$0")"
. ./prepare.sh
ASSENT_SDK_VERSION=$1 python -m hatchling build --target wheel --directory "$out"
