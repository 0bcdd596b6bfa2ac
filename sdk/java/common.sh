# Shared by the scripts in this directory, which it makes the working directory.
cd "$(dirname "${BASH_SOURCE[0]}")"
sdk=$PWD

# These JVMs are short-lived, so they start faster without the optimizing compiler.
quick=(-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xshare:auto)
programs=io.github.assenttx.integration

maven() {
  MAVEN_OPTS="${quick[*]} ${MAVEN_OPTS:-}" mvn --batch-mode --quiet -Dmaven.repo.local="$sdk/.m2" "$@"
}

# A build in a copy has no stale classes, and leaves the checkout's own build alone.
copy_sources() { # DIRECTORY
  mkdir -p "$1"
  tar -C "$sdk/../.." --exclude=target --exclude=.m2 --exclude=.flattened-pom.xml -cf - LICENSE sdk/sql sdk/java | tar -C "$1" -xf -
}

# Prints the class path of the programs in the module "integration".
classpath() {
  echo "$sdk/integration/target/classes:$(cat "$sdk/integration/target/classpath")"
}
