#!/bin/sh
# Runs the go command with the project's flags. Go compiles a package again for each set of flags, so make,
# the examples and CI all take theirs from here.
#
# Without debug information, the compiler and the linker do less work. Stack traces and profiles do not need it;
# for a debugger, use plain `go build`. Both tools are also much faster if they collect garbage only near a limit.
# GOFLAGS reaches the builds that tests and linters start, too.
set -eu
flags="-trimpath -gcflags=all=-dwarf=false -ldflags=-w '-toolexec=env GOGC=off GOMEMLIMIT=1500MiB'"
# go-redis has thousands of promoted methods. Inlining copies each one's body into several types, and again into every importer.
flags="$flags '-gcflags=github.com/redis/go-redis/v9=-dwarf=false -l'"
GOFLAGS="$flags $("${GO:-go}" env GOFLAGS)" CGO_ENABLED=0 exec "${GO:-go}" "$@"
