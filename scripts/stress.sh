#!/usr/bin/env bash
# Repeats tests in fresh processes, several at once, one package after the other. `make stress` runs it, and sets COUNT,
# JOBS, STRESS_SECONDS and TAGS. Exits 1 if a run fails, and 2 if there is nothing to run.
#
#   scripts/stress.sh PACKAGES PATTERN [-race BUILD_FLAG...]
set -euo pipefail
cd "$(dirname "$0")/.."

fail() {
	echo "$*" >&2
	exit 2
}

read -ra patterns <<<"$1"
tests=${2:-.}
shift 2
for name in COUNT JOBS STRESS_SECONDS; do
	[[ ${!name:-} =~ ^[1-9][0-9]*$ ]] || fail "$name must be a positive whole number"
done
cgo=0
[ "${1:-}" != -race ] || cgo=1

logs=$PWD/bin/stress
mkdir -p "$logs"
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
"$GO" build -o "$dir/stress" golang.org/x/tools/cmd/stress

# repeat runs the test binary of the package $1 in the current directory. A failure sets verdict.
#
# The stress command has no time limit, and a test that is killed leaves its servers behind. So the runs come in
# batches, and the pace so far determines how many more fit into the time.
repeat() {
	local runs=0 batch=$JOBS start=$SECONDS elapsed
	while ((batch > 0 && runs < COUNT)); do
		((runs + batch <= COUNT)) || batch=$((COUNT - runs))
		"$dir/stress" -p "$JOBS" -count "$batch" -timeout 30m -o "$logs/${1##*/}-" \
			"$dir/package.test" -test.run "$tests" -test.parallel 4 -test.paniconexit0 |
			sed -E '/ runs so far, |runs total, 0 failures/d' || verdict=FAIL
		runs=$((runs + batch))
		elapsed=$((SECONDS - start))
		((elapsed < STRESS_SECONDS)) || break
		batch=$((runs * (STRESS_SECONDS - elapsed) / (elapsed + 1) / 2 / JOBS * JOBS + JOBS)) # about half of the remaining time
	done
	printf '%-4s %4d runs in %4ds  %s\n' "$verdict" "$runs" "$elapsed" "$1"
}

# matches reports whether the pattern selects a test of the package $1. Subtests are known only once their parent runs,
# so that run can fail too.
matches() {
	if [[ $tests == */* ]]; then
		if ! "$dir/package.test" -test.run "$tests" >"$dir/listed" 2>&1; then
			tee "$logs/${1##*/}-first-$$" <"$dir/listed"
			verdict=FAIL
			return 0
		fi
		! grep -q '^testing: warning: no tests to run' "$dir/listed"
	else
		"$dir/package.test" -test.list "$tests" >"$dir/listed" || fail "cannot list the tests in $PWD"
		grep -qE '^(Test|Example|Fuzz)' "$dir/listed"
	fi
}

"$GO" list -tags "$TAGS" -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}} {{.Dir}}{{end}}' ${patterns[@]+"${patterns[@]}"} >"$dir/packages" ||
	fail 'PKG takes packages as go does, such as ./internal/node/...'
ran='' failed=''
while read -r -u 3 package path; do
	cd "$path"
	CGO_ENABLED=$cgo "$GO" test -c -vet=off -tags "$TAGS" "$@" -o "$dir/package.test" .
	verdict=ok
	matches "$package" || continue
	ran=1
	repeat "$package"
	[ "$verdict" = ok ] || failed="$failed $package"
done 3<"$dir/packages"

[ -n "$ran" ] || fail "no test matches $tests: a test of a higher tier needs TAGS=integration or TAGS=integration,deep"
if [ -n "$failed" ]; then
	echo "bin/stress has the output of each failed run of:$failed" >&2
	exit 1
fi
