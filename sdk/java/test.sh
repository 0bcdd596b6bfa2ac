#!/usr/bin/env bash
# Usage: test.sh [--boot4 | --mysql], with the variables below set.
# Lints, builds and tests the SDK. With --boot4, the same jars run under Spring Boot 4 instead of 3.
# With ASSENT_TEST_MATRIX=whole, plain JDBC and Spring each get both conformance suites in full, and the
# differential tables cover Envers and Spring Data Redis, which needs redis-server.
# With --mysql, only own branches are tested, and ASSENT_TEST_DSN is the mysql:// URL of an empty database.
set -euo pipefail
: "${ASSENT_BIN:?the assent binary}" "${ASSENT_TEST_DSN:?a postgres:// URL of a superuser}"
. "$(dirname "$0")/common.sh"
case ${1:-} in
  "") boot=3.5.16 profiles=lint ;;
  --boot4) boot=4.2.1 profiles=lint,boot4 ;;
  --mysql) ;;
  *) echo "usage: test.sh [--boot4 | --mysql]" >&2; exit 2 ;;
esac

tmp=$(mktemp -d)
trap 'wait; rm -rf "$tmp"' EXIT

conform() { # SUITE PROGRAM
  "$ASSENT_BIN" conformance "$1" --dsn "$ASSENT_TEST_DSN" --timeout 60s -- java "${quick[@]}" -cp "$(classpath)" "$programs.$2" "$1"
}

# Installs the jars as a user would, and runs the guide's example in a project outside the checkout.
example() {
  cp -r example "$tmp/shop"
  cd "$tmp/shop"
  rm -rf "$sdk/.m2/io/github/assent-tx"
  for jar in "$sdk"/assent-*/target/assent-*-0.0.0-dev.jar; do
    (cd "$tmp" && maven org.apache.maven.plugins:maven-install-plugin:3.2.0:install-file -Dfile="$jar")
  done
  sed "s/3\.5\.16/$boot/" "$sdk/example/pom.xml" >pom.xml
  maven compile dependency:build-classpath -Dmdep.outputFile=classpath
  java "${quick[@]}" -cp "$(classpath)" $programs.Servers java "${quick[@]}" -cp "target/classes:$(cat classpath)" shop.Shop | tee output
  grep -E '^orders?[ :]' output | diff - <(grep -E '^orders?[ :]' "$sdk/../../docs/guides/java.md")
}

# Runs a command, and shows its output only if it fails.
check() {
  local log status
  log=$(mktemp "$tmp/log.XXXXXX")
  set +e
  (set -e; "$@") >"$log" 2>&1
  status=$?
  set -e
  if [ $status -eq 0 ]; then
    echo "ok    java: $* (${SECONDS}s)"
  else
    cat "$log"
    echo "FAIL  java: $*"
    touch "$tmp/failed"
  fi
}

conform_own() { # PROGRAM [FRAMEWORK]
  "$ASSENT_BIN" conformance client --dsn "$ASSENT_TEST_DSN" --timeout 60s --run '^(own|join|pool|named):' -- \
    java "${quick[@]}" -cp "$(classpath)" "$programs.$1" client "${@:2}"
}

if [ "${1:-}" = --mysql ]; then
  check maven package -Dtest=MySqlIT -Dsurefire.failIfNoSpecifiedTests=false
  check conform_own JdbcProgram
  ASSENT_TEST_JDBC_OPTIONS='&allowMultiQueries=true&useLocalSessionState=true' \
    check maven package -Dtest=MySqlIT -Dsurefire.failIfNoSpecifiedTests=false
  for framework in jpa mybatis template; do
    check conform_own SpringProgram $framework
  done
  [ ! -e "$tmp/failed" ]
  exit
fi

: "${ASSENT_TEST_UNPREPARED_DSN:?the URL of a disposable server with max_prepared_transactions = 0}"
: "${ASSENT_TEST_MARIADB_DSN:?the mysql:// URL of a MariaDB database}"
rm -rf ./*/target # so that the type checker sees every file
check maven package -P$profiles -Dtested-boot.version=$boot
[ ! -e "$tmp/failed" ]

{ check example; check ../check-api.sh java ./api.sh; } &
check conform participant SpringProgram &
check conform client JdbcProgram
if [ "${ASSENT_TEST_MATRIX:-}" = whole ]; then
  check conform participant JdbcProgram
  check conform client SpringProgram
else
  check conform_own SpringProgram
fi
wait
if [ "${ASSENT_TEST_MATRIX:-}" = whole ]; then # last, because it changes the class path
  check maven package -P$profiles,add-ons -Dtested-boot.version=$boot -Dtest=AddOnsTest -Dsurefire.failIfNoSpecifiedTests=false
fi
[ ! -e "$tmp/failed" ]
