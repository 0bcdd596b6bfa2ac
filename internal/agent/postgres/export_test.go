//go:build integration

package postgres

import (
	"testing"

	"github.com/assent-tx/assent/internal/test/support/pgtest"
)

// Tests that use assenttest are in the external test package, because assenttest imports this package.

type (
	Database = database
	Fixture  = fixture
)

func NewFixture(t *testing.T) *Fixture { return &fixture{Cluster: pgtest.Start(t)} }

// StartAnalyzed starts an agent on a new database whose planner knows how small the tables are.
func (b *fixture) StartAnalyzed(t *testing.T) *Database {
	dsn := b.database(t)
	mustExec(t, open(t, dsn), `ANALYZE account`)
	return start(t, dsn, nil)
}
