#!/usr/bin/env bash
# Runs the tests of the agents and the SDK on the servers that `make test-integration` does not use, and their long runs.
# `make test-servers` installs those servers into bin/servers, and then calls this script.
#
#   scripts/test-servers.sh [PART...]     the parts are listed below; the default is all of them
#
# AUDIT_ROUNDS (default 3) is the number of times that the long audits go through all faults.
set -euo pipefail
cd "$(dirname "$0")/.."

servers=$PWD/bin/servers
all=(postgresql-18 mysql-8.4 mysql-9 valkey rabbitmq-4 kafka-3.9 mariadb brokers audits)

# run reports a failure and goes on, so that one run shows all of them. The long runs must not be cached.
failed=()
run() {
	echo "== $part: go test $*"
	go test -tags integration -vet=off -count=1 -timeout 90m "$@" || failed+=("$part: go test $*")
}

# run_tagged runs the tests with the tag "servers", which no other target can run, and records them for `tiers check`.
run_tagged() {
	echo "== $part: go test -tags servers $*"
	rm -f "bin/timings/$part.json"
	go run ./scripts/tiers run "bin/timings/$part.json" go test -json -tags integration,servers -vet=off -count=1 -p 1 -timeout 90m "$@" ||
		failed+=("$part: go test -tags servers $*")
}

run_part() {
	case $part in
	postgresql-18)
		local -x ASSENT_TEST_POSTGRESQL=$servers/$part/bin
		run -tags deep ./internal/test/support/pgtest
		run ./internal/agent/postgres ./internal/test/transitions
		run ./participant ./internal/test/integration/reservations ./internal/test/integration/local ./internal/test/integration/own ./internal/test/integration/guards ./internal/test/integration/plaintx -skip MySQL
		run ./internal/test/integration/joint
		run ./internal/test/integration/plainsql -run PostgreSQL
		run ./internal/declare -run WithServer
		run -tags integration,deep ./internal/test/e2e -run '^Test(DatabaseFailover|DatabaseRestore|LocalCommitsStayAtomic)/postgres'
		;;
	mysql-8.4 | mysql-9)
		local -x ASSENT_TEST_MYSQL=$servers/$part
		run -tags deep ./internal/test/support/mysqltest
		run ./internal/agent/mysql ./internal/test/transitions
		run ./participant ./internal/test/integration/reservations ./internal/test/integration/local ./internal/test/integration/plaintx -run MySQL
		run ./internal/test/integration/joint -run 'AndMySQL|CleanUpOfMarks'
		run ./internal/declare -run WithServer
		run -tags integration,deep ./internal/test/e2e -run '^Test(DatabaseFailover|DatabaseRestore|LocalCommitsStayAtomic)/mysql'
		run_tagged ./internal/test/integration/own ./internal/test/integration/guards ./internal/test/integration/plainsql ./examples/conformance/client ./internal/test/integration/sdks \
			./internal/test/integration/joint ./internal/test/e2e -run '^TestMySQL' -skip '^TestMySQLGuide$'
		run ./internal/test/e2e -run 'TestShopDatabases$'
		;;
	valkey)
		local -x ASSENT_TEST_REDIS=$servers/valkey/bin/valkey-server
		run -tags deep ./internal/test/support/redistest
		run ./internal/agent/redis
		run ./internal/test/e2e -run 'TestShopDatabases$'
		;;
	rabbitmq-4)
		local -x ASSENT_TEST_RABBITMQ=$servers/rabbitmq-4
		run ./internal/agent/rabbitmq
		run ./internal/test/e2e -run 'TestShopBrokers$/rabbitmq|TestRabbitMQGuide'
		;;
	kafka-3.9)
		local -x ASSENT_TEST_KAFKA=$servers/kafka-3.9
		run ./internal/agent/kafka
		;;
	mariadb)
		# MariaDB can confirm a commit that it has not made, if the preparing connection has just been closed.
		run ./participant -v -run 'TestMySQL$/XA_cut_connections' -xa-attempts 5000
		run ./internal/agent/mysql -run TestServerCrashAtEveryStep -all-crashes
		;;
	brokers)
		run ./internal/agent/kafka -kafka.rounds 4 -kafka.overflow -kafka.cluster
		run ./internal/agent/nats ./internal/agent/rabbitmq -crashes 10
		;;
	audits)
		# One shop at a time, so that restarting servers get enough CPU time.
		run ./internal/test/e2e -v -parallel 1 -run 'TestShop|TestDemoFull$' -kill.slow -kill.rounds "${AUDIT_ROUNDS:-3}"
		;;
	esac
}

[ $# -gt 0 ] || set -- "${all[@]}"
for part; do
	if [[ " ${all[*]} " != *" $part "* ]]; then
		echo "unknown part $part: use ${all[*]}" >&2
		exit 2
	fi
done
for part; do
	run_part
done
if [ ${#failed[@]} -gt 0 ]; then
	printf 'FAILED %s\n' "${failed[@]}" >&2
	exit 1
fi
