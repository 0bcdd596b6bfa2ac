# shellcheck shell=bash
# Sourced by run.sh and ../server.sh. Keeps an example apart from everything else on this computer. An application needs none of this.

fail() {
  echo "${0##*/}: $*" >&2
  exit 1
}

listening() { (: <>"/dev/tcp/127.0.0.1/$1") 2>/dev/null; }

# Takes the names of variables. Without this check, the shop could use a coordinator that is already running.
require_free_ports() {
  local name
  for name; do
    if listening "${!name}"; then
      fail "port ${!name} is in use. Choose another: $name=PORT examples/shop/run.sh"
    fi
  done
}

# Repeats a command until it succeeds. Gives up if the latest background process exits, or after two minutes.
wait_for() {
  local deadline=$((SECONDS + 120))
  until "$@" &>/dev/null; do
    if ! kill -0 $! 2>/dev/null || ((SECONDS > deadline)); then
      tail "$tmp"/*.log >&2
      fail "gave up waiting for: $*"
    fi
    sleep 0.1
  done
}

# Adds the server's programs to the PATH. Debian, Red Hat and Homebrew keep them off it.
require_postgres() {
  local initdb
  for initdb in "$(command -v initdb)" /usr/lib/postgresql/{1[3-9],[2-8]?}/bin/initdb /usr/pgsql-*/bin/initdb \
    {/opt/homebrew,/usr/local}/opt/postgresql*/bin/initdb; do
    if [[ -x $initdb ]]; then
      postgres_bin=$(dirname "$initdb")
      PATH=$postgres_bin:$PATH
      return
    fi
  done
  fail "PostgreSQL's initdb was not found. Install version 13 or later (apt install postgresql, or brew install postgresql@17), or add it to PATH."
}

# PostgreSQL does not run as root.
pg_ctl() (
  cd "$tmp/pg" || exit
  if ((EUID == 0)); then
    exec runuser -u nobody -- "$postgres_bin/pg_ctl" -D data "$@"
  fi
  exec "$postgres_bin/pg_ctl" -D data "$@"
)

# The server has default settings, except that it listens only on a socket in a private directory. Takes further server options.
start_postgres() {
  export PGHOST=$tmp/pg PGUSER=postgres
  mkdir -m 700 "$PGHOST"
  if ((EUID == 0)); then
    chmod 711 "$tmp"
    chown nobody "$PGHOST"
  fi
  LC_ALL=C pg_ctl init -o "-U postgres -A trust -E UTF8 --no-sync" >/dev/null
  LC_ALL=C pg_ctl start -o "-h '' -k $PGHOST ${*-}" &>"$tmp/postgres.log" || fail "$(cat "$tmp/postgres.log")"
}

clean_up() {
  trap '' INT TERM HUP
  set +e
  {
    # shellcheck disable=SC2046 # one argument for each process
    kill -KILL $(jobs -pr) # their data is about to be deleted
    wait
    pg_ctl stop -m immediate
  } &>/dev/null
  rm -rf "$tmp"
}

# These variables could point at a real database or coordinator.
unset "${!PG@}" "${!ASSENT_@}"

tmp=$(mktemp -d /tmp/assent-shop.XXXXXX) # $TMPDIR can be too long for a socket's path
trap clean_up EXIT
trap 'exit 130' INT TERM HUP
PATH=$tmp/bin:$PATH:/usr/sbin:/sbin
