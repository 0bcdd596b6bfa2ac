#!/usr/bin/env bash
# Builds the NATS server for the tests from its Go module, as bin/nats-server or
# as the file that ASSENT_TEST_NATS names. Prints nothing if that version is there.
#
#   scripts/install-nats.sh [--check] [VERSION]
#
# With --check, it installs nothing and exits with 1 if it would.
set -euo pipefail

check=
[ "${1:-}" != --check ] || { check=1 && shift; }
version=${1:-v2.15.4}
target=${ASSENT_TEST_NATS:-$(cd "$(dirname "$0")/.." && pwd)/bin/nats-server}

if [ -x "$target" ] && [ "$("$target" --version)" = "nats-server: $version" ]; then
	exit 0
fi
[ -z "$check" ] || exit 1

echo "installing for the tests: NATS server $version"
mkdir -p "$(dirname "$target")"
# Build next to the target and rename, so that no test starts a partly written file.
staging=$(mktemp -d "$target.XXXXXX")
trap 'rm -rf "$staging"' EXIT
GOBIN=$(cd "$staging" && pwd) "$(dirname "$0")/go.sh" install "github.com/nats-io/nats-server/v2@$version"
mv -f "$staging/nats-server" "$target"
