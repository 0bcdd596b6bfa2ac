//go:build integration

package e2e

import (
	"strings"
	"testing"
)

func TestOwnSchemaGuidePaysFromAnExistingTable(t *testing.T) {
	t.Parallel()
	const page = "docs/start/your-schema.md"
	const existing = `PATH=$PWD/bin:$PATH
examples/server.sh postgres 6541
PG=postgres://postgres@127.0.0.1:6541
STORE=$PG/store BILLING=$PG/billing
psql -q $PG -c 'CREATE DATABASE store' -c 'CREATE DATABASE billing'
psql -q $STORE -c 'CREATE TABLE purchase (id text PRIMARY KEY, member int, cents bigint)'
psql -q $BILLING -c 'CREATE TABLE wallet (member int PRIMARY KEY, cents bigint NOT NULL)' -c 'INSERT INTO wallet VALUES (7, 500)'
`
	runWithServer(t, existing+strings.Join(blocks(t, page, "", ""), "")+"wait $node\nexamples/server.sh stop\n", shownLines(t, page))
}
