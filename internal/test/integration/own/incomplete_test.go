//go:build integration

package own

import (
	"context"
	"errors"
	"testing"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/assenttest"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestTableWithoutItsKeyIsNotReportedAsMissing(t *testing.T) {
	s := &system{Coordinator: assenttest.Start(t), server: pgtest.Start(t)}
	shop := s.startDatabase(t, "shop", `SELECT`)
	testkit.NoError(t, s.server.SQL(t.Context(), "shop", `ALTER TABLE assent_outcome DROP CONSTRAINT assent_outcome_pkey`))
	err := s.Client.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error { return tx.Own(ctx, shop, statements()) })
	wantError(t, err, "TABLES_INCOMPLETE")
	if errors.Is(err, assent.ErrTablesMissing) {
		t.Errorf("the tables are reported as missing: %v", err)
	}
}
