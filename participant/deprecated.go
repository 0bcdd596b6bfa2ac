package participant

import (
	"context"
	"database/sql"
	"encoding/json"

	"github.com/assent-tx/assent/internal/protocol/outcome"
	"github.com/assent-tx/assent/internal/sdk/agentlink"
	"github.com/assent-tx/assent/participant/internal/postgres"
)

// Earlier versions exported this file's declarations for Assent's own agents, which now use internal/sdk/agentlink. The
// declarations keep working.

// Deprecated: Only Assent's agents need it. Version 0.5.0 documents its use.
type Statement agentlink.Statement

func exportStatements(statements []agentlink.Statement) (exported []Statement) {
	for _, s := range statements {
		exported = append(exported, Statement(s))
	}
	return exported
}

// Deprecated: Only Assent's agents need it. Version 0.5.0 documents its use.
type Script struct {
	Begin          string
	Insert, Settle Statement
	End            string

	guard [][]byte
	level sql.IsolationLevel
}

// Deprecated: Only Assent's agents need it. Version 0.5.0 documents its use.
func (s *Script) Guard(n int) (expression, probe string, params [][]byte) {
	expression, probe = postgres.ScriptGuard(n, s.level)
	return expression, probe, s.guard
}

// Deprecated: Only Assent's agents need it. Version 0.5.0 documents its use.
func (p *Participant) Script(c *Call) (Script, bool) {
	s, ok := p.agent.Script(c)
	return Script{s.Begin, Statement(s.Insert), Statement(s.Settle), s.End, s.Settle.Params, p.cfg.Isolation}, ok
}

// Deprecated: Only Assent's agents need it. Version 0.5.0 documents its use.
func (p *Participant) Prepared(c *Call) { p.agent.Prepared(c) }

// Deprecated: Only Assent's agents need it. Version 0.5.0 documents its use.
func (p *Participant) CommitScript(c *Call) (string, bool) { return p.agent.CommitScript(c) }

// Deprecated: A service that reserves should use a Handler.
type Reservations struct {
	End  func(ctx context.Context, tx *sql.Tx, phase Phase, record json.RawMessage) error
	Only bool
}

// or converts r, or returns linked if r is nil.
func (r *Reservations) or(linked agentlink.Reservations) agentlink.Reservations {
	if r == nil {
		return linked
	}
	return agentlink.Reservations{
		Only: r.Only,
		End: func(ctx context.Context, tx *sql.Tx, decision outcome.Kind, record json.RawMessage) error {
			return r.End(ctx, tx, Phase(decision), record)
		},
	}
}

// Deprecated: Only Assent's agents need it. Version 0.5.0 documents its use.
func (c *Call) AsReservation(record json.RawMessage, reserve func(ctx context.Context, tx *sql.Tx) ([]json.RawMessage, error)) *Call {
	return new(agentSDK).AsReservation(c, record, reserve)
}

// Deprecated: Only Assent's agents need it. Version 0.5.0 documents its use.
func (p *Participant) StoreDefinition(ctx context.Context, version string, definition json.RawMessage) error {
	return p.agent.StoreDefinition(ctx, version, definition)
}

// Deprecated: Only Assent's agents need it. Version 0.5.0 documents its use.
func (p *Participant) Definition(ctx context.Context, tx *sql.Tx, version string) (json.RawMessage, error) {
	return p.agent.Definition(ctx, tx, version)
}

// Deprecated: Only Assent's agents need it. Version 0.5.0 documents its use.
func (p *Participant) CanGroup(ctx context.Context, c *Call) bool { return p.agent.CanGroup(ctx, c) }

// Deprecated: Only Assent's agents need it. Version 0.5.0 documents its use.
func (p *Participant) NewGroupScript() *GroupScript { return &GroupScript{p.agent.NewGroup()} }

// Deprecated: Only Assent's agents need it. Version 0.5.0 documents its use.
type GroupScript struct{ group agentlink.Group[Call, Vote] }

// Deprecated: Only Assent's agents need it. Version 0.5.0 documents its use.
func (g *GroupScript) Accept(c *Call, results []json.RawMessage) Vote {
	return g.group.Accept(c, results)
}

// Deprecated: Only Assent's agents need it. Version 0.5.0 documents its use.
func (g *GroupScript) Refuse(c *Call, no error) Vote { return g.group.Refuse(c, no) }

// Deprecated: Only Assent's agents need it. Version 0.5.0 documents its use.
type GroupCall struct {
	*Call
	WasRefused bool
}

// Deprecated: Only Assent's agents need it. Version 0.5.0 documents its use.
func (g *GroupScript) Rows(calls []GroupCall) []Statement {
	var statements []agentlink.Statement
	for _, c := range calls { // callers expect one statement for each call
		statements = append(statements, g.group.Rows([]agentlink.Member[Call]{{Call: c.Call, WasRefused: c.WasRefused}})...)
	}
	return exportStatements(statements)
}

// Deprecated: Only Assent's agents need it. Version 0.5.0 documents its use.
func (g *GroupScript) Closing() []Statement { return exportStatements(g.group.Closing()) }

// Deprecated: Only Assent's agents need it. Version 0.5.0 documents its use.
func (p *Participant) AllowOwnBranches(ctx context.Context) error {
	return p.agent.AllowOwnBranches(ctx)
}

// Deprecated: Only Assent's agents need it. Version 0.5.0 documents its use.
func (p *Participant) VoteOnOwnBranch(ctx context.Context, c *Call) (Vote, error) {
	return p.agent.VoteOnOwnBranch(ctx, c)
}
