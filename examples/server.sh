#!/usr/bin/env bash
# Starts a temporary database server for the guides, and returns when it is ready:
#
#   examples/server.sh postgres PORT [SERVER OPTION]...   # the user is postgres
#   examples/server.sh mariadb PORT [SERVER OPTION]...    # the user is root
#   examples/server.sh stop
#
# The server listens on 127.0.0.1, and asks for no password. ./sandbox is a link to its temporary directory, which has room
# for your files too. Both are deleted by "stop", or when the shell that ran this script exits.
set -euo pipefail

start_mariadb() {
  command -v mariadbd >/dev/null || fail "MariaDB was not found. Install it (apt install mariadb-server, or brew install mariadb)."
  local common=(--no-defaults --datadir="$tmp/mariadb")
  mariadb-install-db "${common[@]}" --auth-root-authentication-method=normal &>"$tmp/install.log" || fail "$(cat "$tmp/install.log")"
  mariadbd "${common[@]}" --user="$(id -un)" --bind-address=127.0.0.1 --port="$port" --socket=socket "$@" &>"$tmp/mariadb.log" &
  wait_for mariadb --no-defaults -h 127.0.0.1 -P "$port" -u root -e 'DO 1'
}

# Runs in the background for as long as the server does, so that the sandbox's traps stay out of the caller's shell.
supervise() {
  # shellcheck source=examples/shop/sandbox.sh
  . "$(dirname "$0")/shop/sandbox.sh"
  if listening "$port"; then
    fail "port $port is in use."
  fi
  if [[ $kind == postgres ]]; then
    require_postgres
    start_postgres -h 127.0.0.1 -p "$port" "$@"
  else
    start_mariadb "$@"
  fi
  trap 'if [[ sandbox -ef $tmp ]]; then rm -f sandbox; fi; clean_up' EXIT
  ln -s "$tmp" sandbox
  exec &>/dev/null # a pipe from this script must end when it returns
  while [[ sandbox -ef $tmp ]] && kill -0 $PPID; do
    sleep 0.5
  done
}

start() {
  if [[ -e sandbox || -L sandbox ]]; then
    echo "server.sh: ./sandbox exists. If it is that of an earlier server, run: $0 stop" >&2
    exit 1
  fi
  supervise "$@" &
  until [[ -L sandbox ]]; do
    kill -0 $! 2>/dev/null || exit 1 # it has said why
    sleep 0.1
  done
}

# Removes the link, which tells the supervisor to clean up.
stop() {
  local directory deadline=$((SECONDS + 60))
  directory=$(readlink sandbox) || true
  if [[ $directory != /tmp/assent-shop.* ]]; then
    echo "server.sh: no server was started in this directory." >&2
    exit 1
  fi
  rm sandbox
  while [[ -e $directory ]]; do
    if ((SECONDS > deadline)); then
      echo "server.sh: $directory is still there. Stop its server if that still runs, and delete it." >&2
      exit 1
    fi
    sleep 0.1
  done
}

kind=${1-} port=${2-}
if [[ $kind == stop && $# == 1 ]]; then
  stop
elif [[ ($kind == postgres || $kind == mariadb) && $port =~ ^[0-9]+$ ]]; then
  shift 2
  start "$@"
else
  echo "usage: $0 postgres|mariadb PORT [SERVER OPTION]..., or $0 stop" >&2
  exit 2
fi
