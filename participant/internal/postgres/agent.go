package postgres

import (
	"context"
	"database/sql"
	"encoding/hex"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/protocol/outcome"
	"github.com/assent-tx/assent/internal/sdk/agentlink"
	"github.com/assent-tx/assent/participant/internal/backend"
	"github.com/assent-tx/assent/participant/internal/protocol"
	"github.com/assent-tx/assent/participant/internal/store"
)

// ScriptGuard returns a boolean expression that is false once the transaction is forgotten. It takes the parameters of
// Script.Settle, numbered after the first n. probe is an extra term for the statement's WITH clause, or empty.
func ScriptGuard(n int, level sql.IsolationLevel) (expression, probe string) {
	if level > sql.LevelReadCommitted {
		// All statements share one snapshot. As in Queries.ReadForgotten, the probe fails the transaction if the
		// watermark was raised after that snapshot.
		probe = `assent_probe AS (INSERT INTO assent_watermark (shards, shard, forgotten) VALUES (0, 0, '') ON CONFLICT DO NOTHING)`
	}
	number := func(i int) string { return "$" + strconv.Itoa(n+i) }
	return `NOT EXISTS (SELECT FROM assent_watermark w WHERE w.shards = ` + number(1) + `::bigint AND w.shard IN (` +
		number(2) + `::bigint, ` + number(4) +
		`::bigint) AND ` + number(3) + `::text COLLATE "C" < w.forgotten)`, probe
}

func newScript(b *backend.Backend) (s agentlink.Script) {
	s.Begin = "BEGIN ISOLATION LEVEL " + b.Isolation.String()
	s.Insert.SQL = numbered(insertFrom) + setTimeouts(b.Timeouts) + rememberRole
	guard, probe := ScriptGuard(0, b.Isolation)
	if probe != "" {
		s.Settle.SQL = "WITH " + probe + " "
	}
	s.Settle.SQL += "SELECT 1 / (" + guard + ")::int, " + ownRole + ", " + guards(b)
	return s
}

func (d *preparedDriver) Script(c *backend.Call) (agentlink.Script, bool) {
	s := d.script
	s.Insert = d.bindInsert(s.Insert.SQL, c)
	s.Settle = bind(s.Settle.SQL, int64(c.Home.Shards), int64(c.Home.Shard), c.Transaction, d.B.Scope(c))
	s.End = "PREPARE TRANSACTION '" + gidOf(c) + "'"
	return s, true
}

func (d *preparedDriver) Prepared(c *backend.Call) { d.held.Add(c.BranchKey, gidOf(c), nil) }

func (d *preparedDriver) CommitScript(key protocol.BranchKey) (string, bool) {
	if gid := d.held.Take(key); gid != "" {
		return endStatement(outcome.Commit, gid), true
	}
	return "", false
}

var (
	groupInsert  = numbered(store.InsertInto + `) VALUES (` + store.InsertValues + `)`)
	groupResults = numbered(replanned(store.UpdateResults, "?"))
	groupGuard   = numbered(`SELECT 1 / (NOT ` + store.IsBelowWatermark + `)::int`)
	groupEnd     = `UPDATE assent_outcome SET state = $1, term = $2, token = greatest(token, $3), updated_ms = $4
		WHERE txn = $5 AND branch = $6 AND state = $7 AND term <= $2 AND (token <= $3 OR $3 = '')`
)

// Groups returns PostgreSQL's statements for the rows of any backend.
func Groups(b *backend.Backend) backend.GroupDriver { return driver{backend.Plain{B: b}} }

func (d driver) GroupRows(calls []backend.Member) []agentlink.Statement {
	statements := make([]agentlink.Statement, len(calls))
	for i, m := range calls {
		if c := m.Call; c.Kind == outcome.Prepare {
			statements[i] = d.bindInsert(groupInsert, c)
		} else {
			t := m.Transition()
			statements[i] = bind(groupEnd, t.To, t.Term, c.Token, time.Now().UnixMilli(), c.Transaction, int64(c.Branch), t.From)
		}
	}
	if !slices.ContainsFunc(calls, func(m backend.Member) bool { return m.Call.Kind != outcome.Prepare }) {
		return statements
	}
	return slices.Concat([]agentlink.Statement{{SQL: forceIndex}}, statements, []agentlink.Statement{{SQL: restorePlanner}})
}

func (driver) GroupResults(key protocol.BranchKey, results []byte) agentlink.Statement {
	return bind(groupResults, results, key.Transaction, int64(key.Branch))
}

func (d driver) GroupClosing(lowest map[protocol.Home]string) (statements []agentlink.Statement) {
	for h, id := range lowest { // in any order: all must succeed
		statements = append(statements, bind(groupGuard, int64(h.Shards), int64(h.Shard), d.B.ShardScope(h), id))
	}
	return append(statements, agentlink.Statement{SQL: `SELECT ` + guards(d.B)})
}

func (d driver) bindInsert(query string, c *backend.Call) agentlink.Statement {
	args, _ := d.B.InsertArgs(c, d.B.FirstRow(c)) // a record is valid JSON
	return bind(query, args...)
}

// bind takes nil, strings, byte slices, int64s and booleans.
func bind(query string, args ...any) agentlink.Statement {
	params := make([][]byte, len(args))
	for i, arg := range args {
		switch arg := arg.(type) {
		case string:
			params[i] = append([]byte{}, arg...)
		case nil:
		case []byte:
			params[i] = hex.AppendEncode([]byte(`\x`), arg)
		case int64:
			params[i] = strconv.AppendInt(nil, arg, 10)
		default:
			params[i] = fmt.Append(nil, arg)
		}
	}
	return agentlink.Statement{SQL: query, Params: params}
}

// AllowOwn records the participant's role, because only that role or a superuser can end a prepared transaction.
func (d *preparedDriver) AllowOwn(ctx context.Context) error {
	return d.B.Write(ctx, "record the role that ends own branches", `INSERT INTO assent_watermark AS w VALUES ($1, $2, current_user)
			ON CONFLICT (shards, shard) DO UPDATE SET forgotten = excluded.forgotten WHERE w.forgotten <> excluded.forgotten`,
		store.RoleRows, d.B.FirstScope)
}

func (d *preparedDriver) VoteOnOwn(ctx context.Context, c backend.Call) (v backend.Vote, found bool, err error) {
	c.Digest = strings.Repeat("0", gidDigestBytes)
	var durable bool
	var canEnd sql.NullBool
	// A standby lists no prepared transactions, but then the refusal cannot be stored either.
	err = d.B.DB.OnServer(ctx, func(conn *sql.Conn) error {
		return conn.QueryRowContext(ctx, `SELECT `+noStandbyCondition+` AND NOT `+readOnlyCondition+`,
			(SELECT pg_get_userbyid(ownerid) = current_user OR current_setting('is_superuser')::boolean
			FROM pg_prepared_xact() WHERE gid = $1 AND dbid = (SELECT oid FROM pg_database WHERE datname = current_database()))`,
			gidOf(&c)).Scan(&durable, &canEnd)
	})
	switch {
	case err != nil:
		return backend.Vote{}, false, fmt.Errorf("look for the prepared transaction: %w", err)
	case !canEnd.Valid:
		return backend.Vote{}, false, nil
	case !canEnd.Bool: // after a yes, the other branches would commit without this one
		return backend.Vote{}, true, protocol.Known(fmt.Errorf("%s was prepared by a role whose transactions this one cannot end", gidOf(&c)))
	case !durable: // a branch is listed before its PREPARE has reached the standbys
		if err := d.Confirm(ctx, &c, outcome.Prepared); err != nil {
			return backend.Vote{}, true, err
		}
	}
	d.Prepared(&c)
	return backend.Vote{Vote: outcome.Yes}, true, nil
}
