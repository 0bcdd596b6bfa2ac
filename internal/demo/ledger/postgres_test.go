//go:build integration

package ledger

import (
	"testing"

	"github.com/assent-tx/assent/internal/test/support/pgtest"
)

func TestConformanceOnPostgreSQL(t *testing.T) {
	server := pgtest.Start(t)
	conforms(t, false, func() (*Ledger, error) {
		return OpenPostgreSQL(server.DSN("postgres"), "bank", conformsAccounts, 1000, nil)
	})
}

func TestOperationsOnPostgreSQL(t *testing.T) {
	l, err := OpenPostgreSQL(pgtest.Start(t).DSN("postgres"), "bank", 3, 100, nil)
	operations(t, l, err)
}
