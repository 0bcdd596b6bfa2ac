#!/usr/bin/env bash
# Runs tests, prints the statement coverage of each part of the product, and writes bin/cover.out and bin/cover.html.
# A statement counts whichever package's test runs it, because many tests live in internal/test. Child processes do not count.
#
#   [TAGS=integration] scripts/cover.sh PACKAGE...
set -euo pipefail
cd "$(dirname "$0")/.."
go=${GO:-go}
module=$("$go" list -m)
all=$("$go" list -tags integration "$@")
# These packages' tests run no product code in their own process.
packages=$(grep -vE "^$module/(internal/test/(e2e|integration/sdks|arch|compat)$|scripts/)" <<<"$all" || true)
if [ -z "$packages" ]; then
	echo 'PKG matches no package whose tests run the product in their own process' >&2
	exit 2
fi

product=$("$go" list . ./{cmd,discovery,participant}/... ./internal/{agent,config,core,declare,listen,node,protocol,sdk,text}/... | paste -sd, -)
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
"$go" run ./scripts/tiers run "$dir/timings" \
	"$go" test -vet=off -count=1 -json -parallel 4 -timeout 60m -tags "${TAGS:-}" -coverpkg "$product" -coverprofile "$dir/profile" $packages \
	2> >(grep -v '^warning: no packages being tested depend on' >&2)

# A line of the profile is "FILE:RANGE STATEMENTS HITS". Each test binary reports every block that it links.
mkdir -p bin
{
	echo 'mode: set'
	awk 'NR > 1 { hits[$1 " " $2] += $3 } END { for (block in hits) print block, (hits[block] > 0) }' "$dir/profile" | sort
} >bin/cover.out
"$go" tool cover -html bin/cover.out -o bin/cover.html

echo
awk -v module="$module/" '
	NR > 1 {
		depth = split(substr($1, length(module) + 1), path, "/")
		part = depth == 1 ? ". (the client)" : path[1] == "internal" ? "internal/" path[2] : path[1]
		statements[part] += $2
		covered[part] += $2 * $3
	}
	END { for (part in statements) printf "%-20s %5.1f%% of %d statements\n", part, 100 * covered[part] / statements[part], statements[part] }
' bin/cover.out | sort
echo 'bin/cover.html shows each line.'
