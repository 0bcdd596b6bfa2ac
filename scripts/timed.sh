#!/usr/bin/env bash
# Runs a command, and then prints its wall time and the CPU time of all processes that it has waited for.
#   scripts/timed.sh LABEL COMMAND...
TIMEFORMAT="time: %0R s wall, %0U s user, %0S s system: $1"
shift
time "$@"
