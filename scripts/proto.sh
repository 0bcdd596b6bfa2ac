#!/bin/sh
# Checks the API definition, and generates the Go code and api/openapi.json
# from it. It also generates the files of examples/checkout.
# The tools' versions are pinned in tools.mod.
#   scripts/proto.sh          generate
#   scripts/proto.sh --check  fail if an input or output has changed since then
#
# The check compares recorded checksums, because building the tools takes minutes.
set -eu
cd "$(dirname "$0")/.."

checksums() {
	find api examples/checkout -type f \( -name '*.proto' -o -name '*.pb.go' -o -name '*.binpb' -o -name openapi.json \) |
		LC_ALL=C sort | xargs cksum buf.yaml buf.gen.yaml tools.mod scripts/proto.sh scripts/openapi/main.go examples/checkout/buf.gen.yaml
}

if [ "${1:-}" = --check ]; then
	checksums | diff api/generated.sum - >&2 || {
		echo "proto: these files have changed since the API was generated; run scripts/proto.sh and commit" >&2
		exit 1
	}
	exit 0
fi
buf="go tool -modfile=tools.mod buf"
$buf lint
$buf generate
$buf generate examples/checkout --template examples/checkout/buf.gen.yaml
$buf build examples/checkout --exclude-source-info -o examples/checkout/checkout.binpb
go run ./scripts/openapi api/assent/v1/assent.openapi.json api/openapi.json
rm api/assent/v1/assent.openapi.json
checksums >api/generated.sum
