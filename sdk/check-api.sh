#!/bin/sh
# Usage: check-api.sh LANGUAGE COMMAND...
# Fails if an SDK's API would break a program that was written against a release. Each SDK's test.sh runs it.
#
# It extracts a release from the Git history and runs COMMAND with the release's sdk/LANGUAGE as the last argument.
# COMMAND prints one line for each incompatibility, and fails only if it cannot compare. The lines must be in api-differences.txt.
#
# The last of compat.Releases is enough, because that release has passed this check against the earlier ones.
# With ASSENT_TEST_MATRIX=whole, it compares with every release that has the SDK, and also rejects obsolete lines of that file.
set -eu
export LC_ALL=C
language=$1
shift
root=$(cd "$(dirname "$0")/.." && pwd)
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT

fail() {
	echo "api: $language: $*" >&2
	exit 1
}

releases=$(tr -d '\n' <"$root/internal/test/compat/compat.go" | sed -n 's/.*var Releases = \[\]string{\([^}]*\)}.*/\1/p' | tr '",' '  ')
whole=false
[ "${ASSENT_TEST_MATRIX:-}" != whole ] || whole=true
$whole || releases=$(echo "$releases" | awk '{ print $NF }')
compared=
for release in $releases; do
	files=$(git -C "$root" ls-tree "$release" "sdk/$language") || fail "release $release is missing; try git fetch --unshallow"
	[ -n "$files" ] || continue
	mkdir "$tmp/$release"
	git -C "$root" archive -o "$tmp/release.tar" "$release" LICENSE sdk/sql "sdk/$language"
	tar -xf "$tmp/release.tar" -C "$tmp/$release"
	"$@" "$tmp/$release/sdk/$language" >>"$tmp/output" || fail "cannot compare with release $release"
	compared="$compared $release"
done
[ -n "$compared" ] || fail "found no release with this SDK in compat.Releases"

sort -u "$tmp/output" >"$tmp/found"
sed -n "s/^$language: \(.*\) # ..*/\1/p" "$root/sdk/api-differences.txt" | sort -u >"$tmp/listed"
{
	comm -23 "$tmp/found" "$tmp/listed" | sed "s/^/$language: /"
	! $whole || comm -13 "$tmp/found" "$tmp/listed" | sed 's/^/listed, but no longer differs: /'
} >"$tmp/problems"
if [ -s "$tmp/problems" ]; then
	cat "$tmp/problems" >&2
	fail "keep the released API working, or update sdk/api-differences.txt"
fi
echo "api: $language is compatible with$compared"
