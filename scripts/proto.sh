#!/bin/sh
# Checks the API definition, and generates the Go code and api/openapi.json
# from it. The tools' versions are pinned in tools.mod.
#   scripts/proto.sh          generate
#   scripts/proto.sh --check  fail if the committed files are out of date
set -eu
cd "$(dirname "$0")/.."
buf="go tool -modfile=tools.mod buf"
$buf lint
if [ "${1:-}" = --check ]; then
	out=$(mktemp -d)
	trap 'rm -rf "$out"' EXIT
	$buf generate -o "$out"
	go run ./scripts/openapi "$out/api/assent/v1/assent.openapi.json" "$out/api/openapi.json"
	for f in api/openapi.json api/assent/v1/assent.pb.go api/assent/v1/assent_grpc.pb.go; do
		cmp "$f" "$out/$f" || {
			echo "proto: $f does not match api/assent/v1/assent.proto; run scripts/proto.sh and commit" >&2
			exit 1
		}
	done
	exit 0
fi
$buf generate
go run ./scripts/openapi api/assent/v1/assent.openapi.json api/openapi.json
rm api/assent/v1/assent.openapi.json
