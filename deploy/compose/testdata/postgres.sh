#!/bin/sh
# Emulates the documented behavior of the postgres image's entrypoint.
set -eu
if [ ! -e "$PGDATA/PG_VERSION" ]; then
	initdb --username postgres --pwfile "$POSTGRES_PASSWORD_FILE" --no-sync
	echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
	echo "listen_addresses = '*'" >>"$PGDATA/postgresql.conf"
	pg_ctl start --wait --options "-c listen_addresses=''"
	for file in /docker-entrypoint-initdb.d/*.sql; do
		psql --username postgres --set ON_ERROR_STOP=1 --file "$file"
	done
	pg_ctl stop --wait
fi
exec "$@"
