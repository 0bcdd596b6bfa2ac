#!/usr/bin/env bash
# Checks that a change keeps the core's behavior. It runs the same seeds of each simulator on two versions, and
# compares a hash of everything that the shards put out. Exits 1 if a hash differs, and 2 if it cannot compare.
#
#   [SEEDS=50] scripts/compare.sh BASE [COMMIT]
#
# Without COMMIT, it compares BASE with the working tree. The hashes of commits are kept in bin/hashes.
set -euo pipefail
cd "$(dirname "$0")/.."

fail() {
	echo "$*" >&2
	exit 2
}

simulators='single actions order keys records sessions steady cluster'
tests='^Test(Seeds.*|RestoreSeeds|Sessions|FaultsSpareUnrelatedTransactions)$'
seeds=${SEEDS:-50}
[[ $# = [12] && $1 != -* && $seeds =~ ^[1-9][0-9]*$ ]] || fail 'usage: [SEEDS=50] scripts/compare.sh BASE [COMMIT]'

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT

# resolve prints the full name of the commit $1.
resolve() {
	git rev-parse --verify --quiet "$1^{commit}" || fail "no commit is called $1"
	git grep -q MixOutput "$1" -- internal/test/sim || fail "$1 is too old: its simulators do not hash their output"
}

# simulate prints "TEST SEED HASH" for each seed of the simulator $2 in the tree $1.
simulate() {
	(cd "$1" && scripts/go.sh test -vet=off -count=1 -timeout 0 -v "./internal/test/sim/$2" -run "$tests" -seeds "$seeds" -hashes) \
		>"$dir/log" 2>&1 || {
		grep -v '^hash ' "$dir/log" | tail -n 30 >&2
		# A seed that fails still has a hash. After a crash or a build error, hashes are missing.
		grep -qx FAIL <(grep -B1 $'^FAIL\t' "$dir/log") || fail "the simulator $2 does not finish in $1"
		echo "the simulator $2 fails in $1; its hashes are compared anyway" >&2
	}
	grep '^hash ' "$dir/log" | cut -d' ' -f2- | LC_ALL=C sort -k1,1 -k2,2n || fail "the simulator $2 ran no seed in $1"
}

# hashes is simulate for the commit $1, or for the working tree if $1 is empty.
hashes() {
	if [ -z "$1" ]; then
		simulate "$PWD" "$2"
		return
	fi
	local saved="bin/hashes/$1-$2-$seeds"
	if [ ! -e "$saved" ]; then
		mkdir -p bin/hashes "$dir/$1"
		[ -e "$dir/$1/go.mod" ] || git archive "$1" | tar -x -C "$dir/$1"
		simulate "$dir/$1" "$2" >"$dir/new"
		mv "$dir/new" "$saved"
	fi
	cat "$saved"
}

base=$(resolve "$1")
commit=${2:+$(resolve "$2")}
status=0
for simulator in $simulators; do
	hashes "$base" "$simulator" >"$dir/before"
	hashes "$commit" "$simulator" >"$dir/after"
	total=$(grep -c . "$dir/before")
	if ! grep -vxFf "$dir/after" "$dir/before" >"$dir/changed"; then
		printf '%-9s all %d hashes are the same\n' "$simulator" "$total"
		continue
	fi
	status=1
	read -r test seed _ <"$dir/changed"
	printf '%-9s %d of %d hashes differ. To see the first run: scripts/go.sh test -v ./internal/test/sim/%s -run '\''^%s$'\'' -seeds=1 -seed=%s -lines\n' \
		"$simulator" "$(grep -c . "$dir/changed")" "$total" "$simulator" "$test" "$seed"
done
exit $status
