package sqlagent

import (
	"context"
	"crypto/rand"
	"database/sql"
	"fmt"
	"strings"

	"github.com/assent-tx/assent/internal/agent/sqlagent/change"
)

// Holds are moved in pages, each of which has all holds of some names. Only holds of one name can collide, as when the key [1, 2]
// becomes [2, 1] in a cart that has both rows. A page is one local transaction, which skips locked holds and locks no other row.

// movingPrefix precedes the kind of a hold between the two updates of its page, so that holds can exchange their keys.
const movingPrefix = "~"

// groupMove applies a Move to the holds of one service.
type groupMove struct {
	dialect change.Dialect
	table   HoldTable
	service string
	from    change.StoredHolds
	to      *change.Move
}

type movingHold struct {
	holdID
	key, newKey string
}

// run returns how many holds it has moved.
func (g groupMove) run(ctx context.Context) (moved int, err error) {
	if needed, err := g.isNeeded(ctx); !needed {
		return 0, err
	}
	for after := ""; ; {
		var names []string
		query := fmt.Sprintf("SELECT DISTINCT name FROM %s WHERE %s AND name > %s ORDER BY name LIMIT %d",
			g.dialect.HoldTable(), g.isMovable(), g.dialect.TextLiteral(after), pageHolds)
		err := eachRow(ctx, g.table.DB, query, func(rows *sql.Rows) error {
			err := rows.Scan(&after)
			names = append(names, g.dialect.TextLiteral(after))
			return err
		})
		if err != nil || len(names) == 0 {
			return moved, err
		}
		count, err := g.movePage(ctx, "name IN ("+strings.Join(names, ", ")+")")
		if err != nil {
			return moved, err
		}
		moved += count
	}
}

// isNeeded tries a tentative move on the holds that expire next, without locking them. A migration concerns those first.
func (g groupMove) isNeeded(ctx context.Context) (bool, error) {
	if !g.to.IsTentative {
		return true, nil
	}
	ctx, cancel := context.WithTimeout(ctx, tableWait)
	defer cancel()
	holds, err := g.read(ctx, g.table.DB, fmt.Sprint(g.isMovable(), " AND due_at IS NOT NULL ORDER BY due_at LIMIT ", pageHolds))
	if err == nil {
		holds, err = g.withNewKeys(ctx, g.table.DB, holds)
	}
	if err != nil && (ctx.Err() != nil || g.table.IsTransient(err)) { // the next look tries again
		return false, nil
	}
	return err == nil && len(holds) > 0, err
}

// isMovable omits the holds that are in use, because their reservations rely on the old spelling.
func (g groupMove) isMovable() string {
	text := g.dialect.TextLiteral
	return "target = " + text(g.from.Target) + " AND recipe = " + text(g.from.Recipe) + " AND service = " + text(g.service) +
		" AND used_by IS NULL"
}

func (g groupMove) movePage(ctx context.Context, ofNames string) (moved int, err error) {
	tx, err := g.table.Begin(ctx)
	if err != nil {
		return 0, err
	}
	defer tx.Rollback() //nolint:errcheck // a broken connection rolls back too
	holds, err := g.read(ctx, tx, g.isMovable()+" AND "+ofNames+" FOR UPDATE SKIP LOCKED")
	if err == nil && g.to.Old != nil {
		holds, err = g.withNewKeys(ctx, tx, holds)
	}
	if err != nil || len(holds) == 0 {
		return 0, err
	}
	text := g.dialect.TextLiteral
	if err := g.update(ctx, tx, "kind = CONCAT("+text(movingPrefix)+", kind)", "", holds...); err != nil {
		return 0, err
	}
	if err := g.avoidCollisions(ctx, tx, holds, ofNames); err != nil {
		return 0, err
	}
	var newKeys strings.Builder
	for _, h := range holds {
		newKeys.WriteString(" WHEN " + text(h.key) + " THEN " + text(h.newKey))
	}
	assignments := fmt.Sprintf("target = %s, recipe = %s, row_key = CASE row_key%s END, kind = SUBSTRING(kind, %d), "+
		"due_at = expires_at, failure = NULL, failing_since = NULL", text(g.to.Target), text(g.to.Recipe), &newKeys, len(movingPrefix)+1)
	if err := g.update(ctx, tx, assignments, movingPrefix, holds...); err != nil {
		return 0, err
	}
	return len(holds), tx.Commit()
}

func (g groupMove) read(ctx context.Context, q querier, where string) (holds []*movingHold, err error) {
	err = eachRow(ctx, q, "SELECT row_key, name, kind FROM "+g.dialect.HoldTable()+" WHERE "+where, func(rows *sql.Rows) error {
		h := new(movingHold)
		err := rows.Scan(&h.key, &h.name, &h.kind)
		h.newKey, holds = h.key, append(holds, h)
		return err
	})
	return holds, err
}

// withNewKeys returns the holds that change. A hold whose row is missing keeps its key and recipe, by which expiry waits for that row.
func (g groupMove) withNewKeys(ctx context.Context, q querier, holds []*movingHold) (changed []*movingHold, err error) {
	candidates := map[string][]*change.HeldRow{}
	for _, h := range holds {
		candidates[h.key] = g.to.Old.Candidates(h.key) // expiry reports a key that fits no row
	}
	newKeys, err := g.findNewKeys(ctx, q, candidates)
	for _, h := range holds {
		if newKey, found := newKeys[h.key]; found && (newKey != h.key || g.to.Recipe != g.from.Recipe) {
			h.newKey, changed = newKey, append(changed, h)
		}
	}
	return changed, err
}

// findNewKeys maps each old key to the key of its first candidate that exists. Two old keys can name one row, and a query then returns
// only the first. So a candidate is missing only once a query has found nothing.
func (g groupMove) findNewKeys(ctx context.Context, q querier, candidates map[string][]*change.HeldRow) (map[string]string, error) {
	newKeys := map[string]string{}
	for rank := 0; ; {
		var keys []string
		var rows []*change.HeldRow
		for key, all := range candidates {
			if _, found := newKeys[key]; !found && rank < len(all) {
				keys, rows = append(keys, key), append(rows, all[rank])
			}
		}
		if len(rows) == 0 {
			return newKeys, nil
		}
		known := len(newKeys)
		err := eachRow(ctx, q, g.to.NewKeys(rows), func(found *sql.Rows) error {
			var position int
			var newKey string
			err := found.Scan(&position, &newKey)
			newKeys[keys[position]] = newKey
			return err
		})
		if err != nil {
			return nil, err
		} else if len(newKeys) == known {
			rank++
		}
	}
}

// avoidCollisions renames each hold whose client has made another since the migration. The older hold then only expires.
func (g groupMove) avoidCollisions(ctx context.Context, tx *sql.Tx, holds []*movingHold, ofNames string) error {
	others, err := g.read(ctx, tx, "target = "+g.dialect.TextLiteral(g.to.Target)+" AND "+ofNames)
	if err != nil {
		return err
	}
	taken := map[movingHold]bool{}
	for _, other := range others {
		taken[movingHold{holdID: other.holdID, key: other.key}] = true
	}
	for _, h := range holds {
		if !taken[movingHold{holdID: h.holdID, key: h.newKey}] {
			continue
		}
		name := "superseded/" + rand.Text()
		if err := g.update(ctx, tx, "name = "+g.dialect.TextLiteral(name), movingPrefix, h); err != nil {
			return err
		}
		h.name = name
	}
	return nil
}

// update changes holds that the transaction has locked, and whose kinds have a prefix.
func (g groupMove) update(ctx context.Context, tx *sql.Tx, assignments, prefix string, holds ...*movingHold) error {
	text := g.dialect.TextLiteral
	keys := make([]string, len(holds))
	for i, h := range holds {
		keys[i] = "row_key = " + text(h.key) + " AND name = " + text(h.name) + " AND kind = " + text(prefix+h.kind)
	}
	where := " WHERE target = " + text(g.from.Target) + " AND (" + strings.Join(keys, " OR ") + ")"
	return execExpecting(ctx, tx, "UPDATE "+holdsByKey(g.dialect)+" SET "+assignments+where, int64(len(holds)))
}
