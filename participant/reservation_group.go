package participant

import (
	"encoding/hex"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// GroupScript provides the statements for the outcome rows of several reservations, whose calls an agent runs in one
// local transaction at read committed:
//
//	BEGIN   (Reserve or End, then the call's work)…   Closing   COMMIT
//
// The statement of Reserve or End must change exactly one row. If it does not, undo it and the call's work. That call,
// and every call of a transaction that is not known to have committed, must then go through Prepare or Finish, which
// determine the branch's state. On MySQL the statements have no parameters.
type GroupScript struct {
	p       *Participant
	closing []Statement
	lowest  map[home]string // the lowest transaction id that has voted, of each shard
}

// NewGroupScript returns the script of one local transaction.
func (p *Participant) NewGroupScript() *GroupScript {
	return &GroupScript{p: p, lowest: map[home]string{}}
}

// CanGroup reports whether a call may be part of a GroupScript. Call it within Carry.
func (p *Participant) CanGroup(c *Call) bool {
	served := p.native != nil && p.native.serves(c) || p.xa != nil && p.xa.serves(c)
	if !served || c.Shards == 0 || !p.knownCurrent(c) || p.open.has(c) || c.Phase == PhasePrepare && c.Mismatch() != "" {
		return false
	}
	p.forget.observe(c)
	return !p.forget.covers(c)
}

// Reserve returns the statement that records a yes vote for a call from AsReservation.
func (g *GroupScript) Reserve(c *Call) Statement { return g.insert(c, g.p.preparedRow(c)) }

const (
	insertColumns = `INSERT INTO assent_outcome (txn, branch, state, digest, op_count, one_phase, token, term, home, operations, results, reason, updated_ms`
	insertValues  = `) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?`
)

var (
	groupInsert = groupQuery{
		postgres: numbered(insertColumns + insertValues + `)`),
		// No session holds a lock of that name, so a rollback never kills a whole group.
		mysql: strings.Split(insertColumns+`, session, connection_id`+insertValues+`, 'assent:group', 0)`, "?"),
	}
	groupResults = bothForms(`UPDATE assent_outcome SET results = ? WHERE txn = ? AND branch = ?`)
	// concat keeps MySQL from choosing the index on state.
	groupEnd = bothForms(`UPDATE assent_outcome SET state = ?, term = ?, token = greatest(token, ?), updated_ms = ?
		WHERE txn = ? AND branch = ? AND concat(state) = ? AND term <= ? AND (token <= ? OR ?)`)
)

func (g *GroupScript) insert(c *Call, r row) Statement {
	operations, _ := encodeList(r.operations) // a record is valid JSON
	return g.bind(groupInsert, c.Transaction, int64(c.Branch), r.state, r.digest, int64(r.opCount), r.onePhase, r.token, int64(r.term), g.p.scope(c),
		operations, []byte(nil), r.reasonColumn(), time.Now().UnixMilli())
}

// Accept returns the vote of a prepare whose work has succeeded. It is valid once the transaction has committed.
func (g *GroupScript) Accept(c *Call, results []json.RawMessage) Vote {
	g.voted(c)
	encoded, err := encodeList(results)
	if err != nil || encoded == nil || len(encoded) > maxResultsBytes { // results are best effort; see handle
		return Vote{Vote: "yes"}
	}
	g.closing = append(g.closing, g.bind(groupResults, encoded, c.Transaction, int64(c.Branch)))
	return Vote{Vote: "yes", Results: results}
}

// Refuse is like Accept for a prepare whose statement and work have been undone. no is an error from No.
func (g *GroupScript) Refuse(c *Call, no error) Vote {
	g.voted(c)
	r := refused(c, no.Error(), false)
	r.operations = nil
	g.closing = append(g.closing, g.insert(c, *r))
	return r.vote()
}

func (g *GroupScript) voted(c *Call) {
	if h := (home{c.Shard, c.Shards}); g.lowest[h] == "" || c.Transaction < g.lowest[h] {
		g.lowest[h] = c.Transaction
	}
}

// End returns the statement for the commit or rollback of a reservation, or for the rollback of a refused branch.
func (g *GroupScript) End(c *Call, wasRefused bool) Statement {
	from, to := statePrepared, stateCommitted
	if c.Phase == PhaseRollback {
		if to = stateRolledBack; wasRefused {
			from, to = stateRefused, stateRefused
		}
	}
	return g.bind(groupEnd, to, int64(c.Term), c.Token, time.Now().UnixMilli(), c.Transaction, int64(c.Branch), from, int64(c.Term), c.Token, c.Token == "")
}

const isBelowWatermark = `EXISTS (SELECT 1 FROM assent_watermark WHERE shards = ? AND shard IN (?, ?) AND forgotten > ?)`

var groupGuard = groupQuery{postgres: numbered(`SELECT 1 / (NOT ` + isBelowWatermark + `)::int`), mysql: strings.Split(mysqlFailIf(isBelowWatermark), "?")}

// Closing returns the statements that must succeed before the commit. They fail if a branch that has voted is
// forgotten, or if the commit would not be durable.
func (g *GroupScript) Closing() []Statement {
	statements := g.closing
	for h, lowest := range g.lowest { // in any order: all must succeed
		statements = append(statements, g.bind(groupGuard, int64(h.shards), int64(h.shard), g.p.shardScope(h), lowest))
	}
	if g.p.mysql != nil {
		return append(statements, Statement{SQL: mysqlFailIf(mysqlReadOnly + ` OR ` + mysqlNotSyncing)})
	}
	return append(statements, Statement{SQL: `SELECT ` + keepDurable})
}

// mysqlFailIf returns a statement that fails with mysqlSubqueryRows if the condition holds.
func mysqlFailIf(condition string) string {
	return `SET @assent_check = (SELECT 1 UNION ALL SELECT 2 FROM DUAL WHERE ` + condition + `)`
}

// groupQuery is a statement with numbered placeholders for PostgreSQL, and split at its placeholders for MySQL.
type groupQuery struct {
	postgres string
	mysql    []string
}

func bothForms(query string) groupQuery {
	return groupQuery{numbered(query), strings.Split(query, "?")}
}

// bind takes strings, byte slices, int64s and booleans.
func (g *GroupScript) bind(query groupQuery, args ...any) Statement {
	if g.p.mysql != nil {
		text := append(make([]byte, 0, 1024), query.mysql[0]...)
		for i, arg := range args {
			text = append(appendMySQLLiteral(text, arg), query.mysql[i+1]...)
		}
		return Statement{SQL: string(text)}
	}
	params := make([][]byte, len(args))
	for i, arg := range args {
		switch arg := arg.(type) {
		case string:
			params[i] = append([]byte{}, arg...)
		case []byte:
			if arg != nil {
				params[i] = hex.AppendEncode([]byte(`\x`), arg)
			}
		case int64:
			params[i] = strconv.AppendInt(nil, arg, 10)
		default:
			params[i] = fmt.Append(nil, arg)
		}
	}
	return Statement{query.postgres, params}
}

// appendMySQLLiteral writes text in hexadecimal, because the meaning of quotes depends on sql_mode.
func appendMySQLLiteral(text []byte, value any) []byte {
	switch value := value.(type) {
	case string:
		return fmt.Appendf(text, "X'%x'", value)
	case []byte:
		if value == nil {
			return append(text, "NULL"...)
		}
		return fmt.Appendf(text, "X'%x'", value)
	}
	return fmt.Append(text, value)
}
