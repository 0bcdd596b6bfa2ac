#!/bin/sh
# Writes assent-tx-sdk-VERSION.tgz to OUTDIR.
set -eu
[ $# -eq 2 ] || { echo "usage: $0 VERSION OUTDIR" >&2; exit 2; }
here=$(dirname "$0")
"$here/scripts/prepare.sh"
exec node "$here/scripts/pack.js" "$1" "$2"
