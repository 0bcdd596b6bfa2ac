#!/bin/sh
# Starts this language's service of the cross-language test. With --build, only installs what that needs.
set -eu
cd "$(dirname "$0")"
if [ "${1:-}" = --build ]; then
	. ./prepare.sh
	exec python -c 'import assent_tx.sqlalchemy, fastapi, psycopg, uvicorn' # compiles them, so that restarts are quick
fi
exec .venv/bin/python tests/programs/relay.py
