#!/bin/sh
# Runs the go command with the project's flags. Go compiles a package again for each set of flags, so make,
# the examples and CI all take theirs from here.
#
# Without debug information, the compiler and the linker do less work. Stack traces and profiles do not need it;
# for a debugger, use plain `go build`. Both tools are also much faster if they collect garbage only near a limit.
# GOFLAGS reaches the builds that tests and linters start, too.
set -eu
flags="-trimpath -gcflags=all=-dwarf=false -ldflags=-w '-toolexec=env GOGC=off GOMEMLIMIT=1500MiB'"
GOFLAGS="$flags $("${GO:-go}" env GOFLAGS)" CGO_ENABLED=0 exec "${GO:-go}" "$@"
