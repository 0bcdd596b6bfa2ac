#!/usr/bin/env bash
# Runs the shop on a temporary PostgreSQL server. Ctrl-C stops everything and deletes its data.
set -euo pipefail
cd "$(dirname "$0")"
: "${SHOP_PORT:=8080}" "${MAIL_PORT:=8081}" "${COORDINATOR_PORT:=7070}"
. ./sandbox.sh # creates $tmp, and defines the functions used below
command -v go >/dev/null || fail "Go was not found. Install it from https://go.dev/dl/."
require_postgres
require_free_ports SHOP_PORT MAIL_PORT COORDINATOR_PORT

echo "Building Assent and the shop. The first build takes about five minutes on two cores."
../../scripts/go.sh build -o "$tmp/bin/" ../../cmd/assent .

echo "Starting PostgreSQL, Assent and the shop. Logs are in $tmp."
start_postgres # sets PGHOST and PGUSER
psql -Xq -v ON_ERROR_STOP=1 -f schema.sql

# The coordinator, which also runs the agents. With its key, they accept calls from no one else.
(umask 077 && assent secure signing-key >"$tmp/signing.keys")
assent serve --config assent.yaml --data "$tmp/data" --signing-keys "$tmp/signing.keys" \
  --http "127.0.0.1:$COORDINATOR_PORT" --grpc "" &>"$tmp/assent.log" &
export ASSENT_ENDPOINTS=http://127.0.0.1:$COORDINATOR_PORT
for db in shop payments stock; do
  wait_for assent service get $db
done

# The receiver of the message: any HTTP endpoint.
# The mail service reports a failure only by its status, so its bodies need no description.
assent service put mail --action "receipt=http://127.0.0.1:$MAIL_PORT/receipts" --any-body receipt >/dev/null

# The application.
SHOP_DSN="host=$PGHOST user=postgres dbname=shop" shop -listen "127.0.0.1:$SHOP_PORT" -mail-listen "127.0.0.1:$MAIL_PORT" &
wait_for listening "$SHOP_PORT"

cat <<EOF

The shop is open. In another terminal:
  Place an order:  curl 127.0.0.1:$SHOP_PORT/orders -d 'id=1&customer=alice&item=book&quantity=1'
  See the data:    psql -Xq -h $PGHOST -p 5432 -U postgres -d shop -f $(printf %q "$PWD/show.sql")
  See the console: $ASSENT_ENDPOINTS
Press Ctrl-C to stop everything and delete its data.
EOF
wait
