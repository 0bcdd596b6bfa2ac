//go:build integration

package shop

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"

	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/integration/plaintx"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestGORMBehavesAsInItsOwnTransaction(t *testing.T) {
	t.Parallel()
	server := pgtest.Start(t)
	for i, prepareStmt := range testkit.Sample(0, false, true) {
		t.Run(fmt.Sprint("PrepareStmt=", prepareStmt), func(t *testing.T) {
			database := plaintx.PostgreSQL(t, server, fmt.Sprint("gorm", i))
			db, err := Open(database.DSN, &gorm.Config{TranslateError: true, PrepareStmt: prepareStmt, Logger: logger.Discard})
			testkit.NoError(t, err)
			plaintx.Run(t, database, library(t, db), gormPrograms...)
		})
	}
}

// library makes each call with the example's functions.
func library(t *testing.T, db *gorm.DB) plaintx.Library {
	pool, err := db.DB()
	testkit.NoError(t, err)
	t.Cleanup(func() { _ = pool.Close() })
	l := plaintx.SQL(pool, errorKind)
	l.Translate = func(err error) error { return translate(db, err) }
	l.Wrap = func(ctx context.Context, tx *sql.Tx) plaintx.Session { return session{inBranch(ctx, db, tx)} }
	l.Plain = func(ctx context.Context, f plaintx.Func) error {
		return db.WithContext(ctx).Transaction(func(tx *gorm.DB) error { return f(ctx, session{tx}) })
	}
	l.Begin = func(ctx context.Context) (plaintx.Session, assent.LocalTx, error) {
		tx := db.WithContext(ctx).Begin()
		if tx.Error != nil {
			return nil, assent.LocalTx{}, tx.Error
		}
		return session{tx}, assent.Local(plaintx.Service, sqlTx(tx)), nil
	}
	l.RunLocal = func(ctx context.Context, client *assent.Client, f plaintx.Func) error {
		return Atomic(ctx, client, db, assent.NewID(), func(tx *gorm.DB) error { return f(tx.Statement.Context, session{tx}) })
	}
	l.ReserveFirst = func(f plaintx.Func) assent.LocalWork {
		return assent.Work(plaintx.Service, pool, func(ctx context.Context, tx *sql.Tx, _ *assent.Transaction) error {
			return f(ctx, l.Wrap(ctx, tx))
		})
	}
	return l
}

// errorKind requires GORM's error as well as the driver's.
func errorKind(err error) string {
	kind := plaintx.PgxKind(err)
	switch {
	case errors.Is(err, gorm.ErrRecordNotFound):
		return "not found"
	case kind == plaintx.DuplicateKey && !errors.Is(err, gorm.ErrDuplicatedKey),
		kind == plaintx.ForeignKey && !errors.Is(err, gorm.ErrForeignKeyViolated):
		return "untranslated " + kind
	}
	return kind
}

type session struct{ *gorm.DB }

func (s session) Exec(_ context.Context, statement string) error { return s.DB.Exec(statement).Error }

func (s session) Query(_ context.Context, statement string) (value string, err error) {
	err = s.Raw(statement).Scan(&value).Error
	return value, err
}

func (s session) Nested(_ context.Context, f func(plaintx.Session) error) error {
	return s.Transaction(func(tx *gorm.DB) error { return f(session{tx}) })
}

// hookedOrder notes its hooks, and pays for itself in one of them.
type hookedOrder struct {
	ID      string
	work    *plaintx.Work
	soldOut bool // its last hook fails
}

func (*hookedOrder) TableName() string { return "orders" }

func (o *hookedOrder) BeforeCreate(tx *gorm.DB) error { return o.note(tx, "before") }

func (o *hookedOrder) AfterCreate(tx *gorm.DB) error {
	return errors.Join(o.note(tx, "after"), o.work.With(session{tx}).Pay(tx.Statement.Context, o.ID))
}

func (o *hookedOrder) AfterSave(*gorm.DB) error {
	if o.soldOut {
		return plaintx.ErrProgram
	}
	return nil
}

func (o *hookedOrder) AfterDelete(tx *gorm.DB) error { return o.note(tx, "deleted") }

// note records how many orders a hook sees.
func (o *hookedOrder) note(tx *gorm.DB, hook string) error {
	var count int64
	err := tx.Table("orders").Count(&count).Error
	o.work.Note("%s:%s:%d", hook, o.ID, count)
	return err
}

func withGORM(f func(tx *gorm.DB, w *plaintx.Work) error) func(context.Context, *plaintx.Work) error {
	return func(_ context.Context, w *plaintx.Work) error { return f(w.Session.(session).DB, w) }
}

var gormPrograms = []plaintx.Program{
	{
		Name: "runs hooks",
		Run: withGORM(func(tx *gorm.DB, w *plaintx.Work) error {
			return errors.Join(
				tx.Create([]*hookedOrder{{ID: "a", work: w}, {ID: "b", work: w}}).Error,
				tx.Delete(&hookedOrder{ID: "b", work: w}).Error)
		}),
		Plain: plaintx.Outcome{Orders: "a", Payments: "a b", Notes: "before:a:0 before:b:0 after:a:2 after:b:2 deleted:b:1"},
	},
	{
		Name: "creates in batches",
		Run: withGORM(func(tx *gorm.DB, w *plaintx.Work) error {
			return tx.CreateInBatches([]*hookedOrder{{ID: "a", work: w}, {ID: "b", work: w}}, 1).Error
		}),
		Plain: plaintx.Outcome{Orders: "a b", Payments: "a b", Notes: "before:a:0 after:a:1 before:b:1 after:b:2"},
	},
	{
		Name: "has a hook that fails",
		Run: withGORM(func(tx *gorm.DB, w *plaintx.Work) error {
			return tx.Create(&hookedOrder{ID: "a", work: w, soldOut: true}).Error
		}),
		Plain: plaintx.Outcome{Notes: "before:a:0 after:a:1", Error: plaintx.ProgramError},
	},
	{
		Name: "has a hook that fails in a nested transaction",
		Run: withGORM(func(tx *gorm.DB, w *plaintx.Work) error {
			err := tx.Transaction(func(tx *gorm.DB) error { return tx.Create(&hookedOrder{ID: "a", work: w, soldOut: true}).Error })
			w.Note("%v", err)
			return tx.Create(&hookedOrder{ID: "b", work: w}).Error
		}),
		Plain:       plaintx.Outcome{Orders: "b", Payments: "b", Notes: "before:a:0 after:a:1 sold out before:b:0 after:b:1"},
		Differences: plaintx.RollsBackPayment("a b"),
	},
	{
		Name:  "finds no record",
		Run:   withGORM(func(tx *gorm.DB, _ *plaintx.Work) error { return tx.First(&hookedOrder{}).Error }),
		Plain: plaintx.Outcome{Error: "not found"},
	},
}
