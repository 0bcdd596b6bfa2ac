package sqlagent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/agent/sqlagent/change"
	"github.com/assent-tx/assent/participant"
)

// readPlaces is a SchemaFunc that knows only the table place.
func readPlaces(_ context.Context, name change.TableName) (table *change.Table, _ error) {
	if name.Name == "place" {
		table = &change.Table{Name: "place", Columns: []change.Column{
			{Name: "id", Kind: change.Integer},
			{Name: "lat", Kind: change.Float},
			{Name: "price", Kind: change.Decimal, Precision: 12, Scale: 2},
			{Name: "exact", Kind: change.Decimal},
			{Name: "note", Kind: change.Text},
			{Name: "cash", Kind: change.Other, Type: "money"},
			{Name: "Cash", Kind: change.Float},
		}}
	}
	return table, nil
}

func TestNumberNeedsAScaleOnlyWhereAWriteMayRoundIt(t *testing.T) {
	const unknown = "the database"
	for sql, rounder := range map[string]string{
		`SELECT * FROM place WHERE price > $1 AND (id IN ($1) OR lat = round($1))`:                         "",
		`DELETE FROM place WHERE price < $1`:                                                               "",
		`UPDATE place SET price = 0 WHERE price < $1`:                                                      "",
		`UPDATE place SET price = (SELECT max(price) FROM place WHERE lat > $1)`:                           "",
		`UPDATE ONLY shop.place p SET price = 1, "lat" = radians($1), exact = $1, note = $1`:               "",
		`WITH p AS MATERIALIZED (DELETE FROM place WHERE lat > $1) DELETE FROM place RETURNING (lat - $1)`: "",
		`UPDATE place SET id = id - $1`:                                                                    "",
		`INSERT INTO place (price, lat) VALUES (coalesce(1, 2), $1), (3, $1)`:                              "",
		`INSERT INTO place VALUES (1, $1, 2) ON CONFLICT (id) DO UPDATE SET lat = $1`:                      "",
		`INSERT INTO place (price, lat) SELECT price * 2, $1 FROM place WHERE price > $1`:                  "",
		`WITH gone AS (DELETE FROM place WHERE price = $1) UPDATE place SET lat = $1`:                      "",
		`INSERT IGNORE INTO place SET price = 1, lat = ?`:                                                  "",
		`INSERT INTO place (id) VALUES (1) ON DUPLICATE KEY UPDATE id = VALUES(id), lat = ?`:               "",
		`UPDATE place p SET id = p.id - $1`:                                                                "",
		`UPDATE PLACE SET "Cash" = $1`:                                                                     "",
		`UPDATE place SET price = CASE WHEN lat > $1 THEN 1 ELSE 0 END`:                                    "",
		`UPDATE place SET price = 0 RETURNING lat > $1`:                                                    "",
		`SELECT acos(sin(radians($1))), point($1, 1), percentile_cont($1) WITHIN GROUP (ORDER BY $1)`:      "",
		`WITH p AS (UPDATE place SET lat = $1 RETURNING lat) SELECT lat FROM p`:                            "",
		`UPDATE place SET id = $1, price = price * id`:                                                     "",
		`UPDATE place SET price = CASE WHEN lat > 1 THEN $1 END`:                                           "place.price",
		`UPDATE place SET CASH = $1`:                                                                       "place.cash",
		`UPDATE place SET price = 0 RETURNING pay($1)`:                                                     unknown,
		`INSERT INTO place (exact) VALUES ($1) ON CONFLICT (id) DO UPDATE SET price = excluded.exact`:      "place.price",
		`WITH p AS (UPDATE place SET exact = $1 RETURNING *) UPDATE place SET price = p.exact FROM p`:      "place.price",
		`UPDATE place SET lat = 1, price = price - $1 WHERE id = 1`:                                        "place.price",
		`UPDATE place SET price = CASE WHEN id IS DISTINCT FROM 1 THEN greatest(0, $1) END`:                "place.price",
		`UPDATE place SET price = (SELECT $1 + max(price) FROM place WHERE id = 1)`:                        "place.price",
		`UPDATE place SET note = replace(note, 'a', 'b'), cash = $1`:                                       "place.cash",
		`UPDATE place SET id = id - $1::numeric`:                                                           "place.id",
		`UPDATE place SET id = id - ?`:                                                                     "place.id",
		`INSERT INTO place (lat, price) VALUES (1, 2), (3, -$1)`:                                           "place.price",
		`INSERT INTO place VALUES (1, 2, $1)`:                                                              "place.price",
		`INSERT INTO place (lat, price) SELECT 1, $1 WHERE true`:                                           "place.price",
		`INSERT INTO place (id) VALUES (1) ON CONFLICT (id) DO UPDATE SET price = $1`:                      "place.price",
		`INSERT INTO place (id) VALUES (1) ON DUPLICATE KEY UPDATE price = VALUES(price) + ?`:              "place.price",
		`WITH paid AS (UPDATE place SET price = $1 RETURNING id) SELECT * FROM paid`:                       "place.price",
		`SELECT 1, pay(abs($1))`:                                                                           unknown,
		`UPDATE place SET note = pay($1)`:                                                                  unknown,
		`INSERT INTO place (id) SELECT 1 WHERE pay($1)`:                                                    unknown,
		`DO pay(?)`:                                                                           unknown,
		`UPDATE a_view SET lat = $1`:                                                          unknown,
		`UPDATE place SET (lat, price) = (1, $1)`:                                             unknown,
		`UPDATE place JOIN other o USING (id) SET o.lat = ?`:                                  unknown,
		`UPDATE place SET price = v.n FROM (VALUES ($1)) v (n) WHERE id = 1`:                  unknown,
		`WITH v AS (SELECT $1 AS n) UPDATE place SET price = n FROM v`:                        unknown,
		`INSERT INTO place SELECT o.*, $1 FROM other o`:                                       unknown,
		`INSERT INTO place (lat, price) (SELECT 1, $1)`:                                       unknown,
		`INSERT INTO place (lat, price) SELECT 1, 2 FROM a JOIN b ON true UNION SELECT 1, $1`: unknown,
		`INSERT INTO place (price) SELECT n FROM a JOIN b ON true JOIN unnest($1) n ON true`:  unknown,
		`MERGE INTO place USING a ON true WHEN NOT MATCHED THEN INSERT (price) VALUES ($1)`:   unknown,
	} {
		dialect := PostgreSQL
		if strings.Contains(sql, "?") {
			dialect = MySQL
		}
		file, _, err := parseFile(fmt.Appendf(nil, "operations: {a: {params: {n: number}, statements: [{sql: %q, args: [n]}]}}", sql), dialect)
		if err != nil {
			t.Fatalf("%s: %v", sql, err)
		}
		got, err := file["a"].findRounding(t.Context(), "a", dialect, readPlaces)
		got = cmp.Or(file["a"].mistake, got)
		if err != nil || (got == "") != (rounder == "") || got != "" && !strings.Contains(got, "so "+rounder+" may round it") {
			t.Errorf("%s: problem %q, error %v; want one about %q", sql, got, err, rounder)
		}
	}
}

func TestNumberIsFollowedThroughAColumnThatKeepsIt(t *testing.T) {
	read := func(ctx context.Context, name change.TableName) (*change.Table, error) {
		if name.Name == "hold" {
			return &change.Table{Name: "hold", Columns: []change.Column{{Name: "price", Kind: change.Decimal}}}, nil
		}
		return readPlaces(ctx, name)
	}
	for confirm, rounds := range map[string]bool{
		`UPDATE place SET price = place.price - h.price FROM hold h`: true,
		`UPDATE place SET price = price - (SELECT price FROM hold)`:  true,
		`INSERT INTO place (price) SELECT price FROM hold`:           true,
		`UPDATE place SET exact = exact - (SELECT price FROM hold)`:  false,
		`UPDATE place SET price = price * 2`:                         false,
		`UPDATE place SET price = greatest(place.price - 1, 0)`:      false,
		`UPDATE place SET id = 1 FROM hold h WHERE h.price > 1`:      false,
	} {
		file, _, err := parseFile(fmt.Appendf(nil, `operations: {a: {params: {n: number}, cancel: [], confirm: [{sql: %q}],
  reserve: [{sql: "INSERT INTO hold (price) VALUES ($1)", args: [n]}]}}`, confirm), PostgreSQL)
		if err != nil {
			t.Fatalf("%s: %v", confirm, err)
		}
		got, err := file["a"].findRounding(t.Context(), "a", PostgreSQL, read)
		if err != nil || file["a"].mistake != "" || (got != "") != rounds {
			t.Errorf("%s: problem %q, mistake %q, error %v", confirm, got, file["a"].mistake, err)
		}
	}
}

func TestOperationFollowsTheTypeOfItsColumn(t *testing.T) {
	c := newTestCatalog(t, `operations:
  move: {params: {n: number}, statements: [{sql: UPDATE place SET lat = $1, args: [n]}]}
  near: {params: {n: number}, locks: [{key: k, mode: shared}], statements: [{sql: SELECT near($1), args: [n]}]}`, false)
	check := func(read SchemaFunc) error {
		c.readTable = read
		c.rederive(t.Context())
		if _, err := c.Resolve(t.Context(), "", []byte(`{"op":"near","n":0.005}`), 0); err != nil {
			t.Errorf("a read: %v", err)
		}
		_, err := c.Resolve(t.Context(), "", []byte(`{"op":"move","n":0.005}`), 0)
		return err
	}
	locked := func(context.Context, change.TableName) (*change.Table, error) { return nil, ErrUnchecked }
	migrated := func(context.Context, change.TableName) (*change.Table, error) {
		return &change.Table{Name: "place", Columns: []change.Column{{Name: "lat", Kind: change.Decimal, Precision: 9}}}, nil
	}
	if err := check(locked); !errors.Is(err, participant.ErrOverloaded) {
		t.Errorf("before the type is known: %v, want a retry", err)
	}
	if err := cmp.Or(check(readPlaces), check(locked)); err != nil {
		t.Errorf("with a float: %v", err)
	}
	if err := check(migrated); err == nil || !strings.Contains(err.Error(), "move is disabled") || c.disabledOperations()["move"] == "" {
		t.Errorf("with a decimal: %v, and the disabled operations are %q", err, c.disabledOperations())
	}
	if err := check(readPlaces); err != nil {
		t.Errorf("with a float again: %v", err)
	}
}
