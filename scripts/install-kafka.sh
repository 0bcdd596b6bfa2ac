#!/usr/bin/env bash
# Installs the jars of Apache Kafka that the tests run, into bin/kafka or into $ASSENT_TEST_KAFKA.
# Maven fetches them, so its mirror settings apply. Prints nothing if they are already installed.
# To test another release, pass its version and set $ASSENT_TEST_KAFKA to a directory for it.
# With --check, it installs nothing and exits with 1 if it would.
set -euo pipefail

check=
[ "${1:-}" != --check ] || { check=1 && shift; }
version=${1:-4.4.0}
dir=${ASSENT_TEST_KAFKA:-$(cd "$(dirname "$0")/.." && pwd)/bin/kafka}

[ "$(cat "$dir/version" 2>/dev/null)" != "$version" ] || exit 0
[ -z "$check" ] || exit 1

if ! command -v mvn >/dev/null || ! command -v java >/dev/null; then
	echo "The tests of the Kafka agent need Maven and Java 17 or later (on Debian: maven and default-jre-headless)." >&2
	exit 1
fi

echo "installing for the tests: Apache Kafka $version"
mkdir -p "$dir"
work=$(mktemp -d "$dir/install.XXXXXX")
trap 'rm -rf "$work"' EXIT
cat >"$work/pom.xml" <<POM
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>assent</groupId>
  <artifactId>kafka-for-tests</artifactId>
  <version>0</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>kafka_2.13</artifactId>
      <version>$version</version>
    </dependency>
    <!-- The command-line tools, without the dependencies that only other tools need. -->
    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>kafka-tools</artifactId>
      <version>$version</version>
      <exclusions>
        <exclusion><groupId>*</groupId><artifactId>*</artifactId></exclusion>
      </exclusions>
    </dependency>
    <!-- A logging backend that starts quickly. -->
    <dependency>
      <groupId>org.slf4j</groupId>
      <artifactId>slf4j-simple</artifactId>
      <version>1.7.36</version>
    </dependency>
  </dependencies>
</project>
POM
if ! MAVEN_OPTS="-XX:TieredStopAtLevel=1 ${MAVEN_OPTS:-}" mvn --batch-mode --quiet --file "$work/pom.xml" \
	org.apache.maven.plugins:maven-dependency-plugin:3.6.1:copy-dependencies \
	-DincludeScope=runtime -DoutputDirectory="$work/libs" >"$work/log" 2>&1; then
	cat "$work/log" >&2
	exit 1
fi

# The version file is written last, so an interrupted installation is repeated.
rm -rf "$dir/version" "$dir/libs"
mv "$work/libs" "$dir/libs"
echo "$version" >"$dir/version"
