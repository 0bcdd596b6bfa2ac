#!/usr/bin/env bash
# Usage: test.sh [--boot3 | --mysql], with the variables below set.
# Lints, builds and tests the SDK. With --boot3, the tests run on Spring Boot 3.5 and the oldest supported libraries.
# With ASSENT_TEST_MATRIX=whole, plain JDBC and Spring each get both conformance suites in full, the example runs on Boot 3.5, and the
# differential tables cover Envers and Spring Data Redis, which needs redis-server. ASSENT_TEST_RABBITMQ_URL then names a broker.
# With --mysql, only own branches and the JTA manager's XA branches are tested, and ASSENT_TEST_DSN is the mysql:// URL of an empty database.
set -euo pipefail
: "${ASSENT_BIN:?the assent binary}" "${ASSENT_TEST_DSN:?a postgres:// URL of a superuser}"
. "$(dirname "$0")/common.sh"
case ${1:-} in
  "") variant=-Plint ;;
  --boot3) variant=-Dboot3 ;;
  --mysql) ;;
  *) echo "usage: test.sh [--boot3 | --mysql]" >&2; exit 2 ;;
esac

tmp=$(mktemp -d)
trap 'wait; rm -rf "$tmp"' EXIT

conform() { # SUITE PROGRAM
  "$ASSENT_BIN" conformance "$1" --dsn "$ASSENT_TEST_DSN" --timeout 60s -- java "${quick[@]}" -cp "$(classpath)" "$programs.$2" "$1"
}

# Installs the jars as a user would.
install_jars() {
  rm -rf "$sdk/.m2/io/github/assent-tx"
  for jar in "$sdk"/assent-*/target/assent-*-0.0.0-dev.jar; do
    (cd "$tmp" && maven org.apache.maven.plugins:maven-install-plugin:3.2.0:install-file -Dfile="$jar")
  done
}

# Runs the guide's example in a project outside the checkout, and checks the bytes of payloads with that project's libraries.
example() { # MAJOR_VERSION_OF_SPRING_BOOT
  local version
  version=$(sed -n "s|.*<boot$1.version>\(.*\)</.*|\1|p" pom.xml)
  cp -r example "$tmp/shop$1"
  cd "$tmp/shop$1"
  sed "/<parent>/,/<\/parent>/s|<version>.*<|<version>$version<|" "$sdk/example/pom.xml" >pom.xml
  if [ "$1" = 3 ]; then
    sed -i.orig s/starter-webmvc/starter-web/ pom.xml
  else
    diff pom.xml "$sdk/example/pom.xml"
  fi
  maven compile dependency:build-classpath -Dmdep.outputFile=classpath
  java "${quick[@]}" -cp "$(classpath)" $programs.Servers java "${quick[@]}" -cp "target/classes:$(cat classpath)" shop.Shop | tee output
  grep -E '^orders?[ :]' output | diff - <(grep -E '^orders?[ :]' "$sdk/../../docs/guides/java.md")
  payloads "$1" classpath
}

payloads() { # MAJOR_VERSION_OF_SPRING_BOOT CLASS_PATH_FILE
  java "${quick[@]}" -cp "$sdk/integration/target/test-classes:$(cat "$2")" io.github.assenttx.PayloadCorpus "$1" |
    diff "$sdk/integration/src/test/resources/payloads-boot$1.txt" -
}

# If the oldest libraries yield the same classes, the jars use nothing that those libraries lack. The example reaches too little to show that.
same_classes_on_boot3() {
  copy_sources "$tmp/boot3"
  cd "$tmp/boot3/sdk/java"
  maven compile --projects assent-spring-boot-starter --also-make -Dboot3
  for module in assent-*; do
    diff -r "$module/target/classes/io" "$sdk/$module/target/classes/io"
  done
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
  : "${ASSENT_TEST_OTHER_MYSQL_DSN:?the URL of a second, disposable MySQL server}" "${ASSENT_TEST_POSTGRES_DSN:?}" "${ASSENT_TEST_MARIADB_DSN:?}"
  export ASSENT_TEST_MYSQL_DSN=$ASSENT_TEST_DSN
  ASSENT_TEST_DSN=$ASSENT_TEST_POSTGRES_DSN check maven package -Dtest=JtaXaIT,JtaRouterIT -Dsurefire.failIfNoSpecifiedTests=false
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
check maven package $variant
[ ! -e "$tmp/failed" ]

if [ $# -eq 0 ]; then
  {
    check install_jars
    check example 4
    check payloads 4 integration/target/classpath # which has the latest Jackson
    if [ "${ASSENT_TEST_MATRIX:-}" = whole ]; then
      check example 3
      check same_classes_on_boot3
    fi
    check ../check-api.sh java ./api.sh
  } &
fi
check conform participant SpringProgram &
check conform client JdbcProgram
if [ "${ASSENT_TEST_MATRIX:-}" = whole ]; then
  check conform participant JdbcProgram
  check conform client SpringProgram
fi
wait
if [ "${ASSENT_TEST_MATRIX:-}" = whole ]; then # last, because it changes the class path
  check maven package $variant -Padd-ons -Dtest=AddOnsTest,JtaListenerTest -Dsurefire.failIfNoSpecifiedTests=false
fi
[ ! -e "$tmp/failed" ]
