package server

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/node/auth/access"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

type settleCoordinator interface {
	Resolve(ctx context.Context, id string, r wire.Resolution) (wire.Transaction, error)
	Settle(ctx context.Context, id, branch string, s wire.Settlement) (wire.Transaction, error)
	RetryBranch(ctx context.Context, id, branch string) (wire.RetryResult, error)
	RepublishMessage(ctx context.Context, id, branch string) (wire.RetryResult, error)
	RepairReservation(ctx context.Context, q wire.Repair) (wire.Repaired, error)
	CheckOrphan(ctx context.Context, q wire.OrphanQuery) (wire.OrphanCheck, error)
}

var settleMethods = []method{
	{
		name: "ResolveTransaction", rule: needs(access.Operate), verb: http.MethodPost, pattern: "/v1/transactions/{id}/resolve",
		serve: bind(requiredBody, resolveBody, (*Server).resolveTransaction, oneTransactionJSON, transactionProto),
	},
	{
		name: "SettleBranch", rule: needs(access.Operate), verb: http.MethodPost, pattern: "/v1/transactions/{id}/branches/{branch}:settle",
		serve: bind(requiredBody, settleBody, (*Server).settleBranch, oneTransactionJSON, transactionProto),
	},
	{
		name: "RetryBranch", rule: needs(access.Operate), verb: http.MethodPost, pattern: "/v1/transactions/{id}/branches/{branch}:retry",
		serve: bind(emptyBody, noFields[*assentv1.RetryBranchRequest], (*Server).retryBranch, retriedJSON, retriedProto),
	},
	{
		name: "RepublishMessage", rule: needs(access.Operate), verb: http.MethodPost,
		pattern: "/v1/transactions/{id}/branches/{branch}:republish",
		serve:   bind(emptyBody, noFields[*assentv1.RepublishMessageRequest], (*Server).republishMessage, retriedJSON, retriedProto),
	},
	{
		name: "RepairReservation", rule: needs(access.Operate), verb: http.MethodPost, pattern: "/v1/transactions/{id}/branches/{branch}:repair",
		serve: bind(requiredBody, repairBody, (*Server).repairReservation, repairedJSON, repairedProto),
	},
	{
		name: "CheckOrphan", rule: needs(access.Submit | access.Register | access.Operate),
		verb: http.MethodPost, pattern: "/v1/transactions/{id}/check",
		serve: bind(requiredBody, checkOrphanBody, (*Server).checkOrphan, orphanCheckJSON, orphanCheckProto),
	},
}

func resolveBody(m *assentv1.ResolveTransactionRequest) (*rest.ResolveBody, error) {
	afterCommit, err := afterCommits.read(m.GetAfterCommit(), "after_commit")
	return &rest.ResolveBody{Note: m.GetNote(), AfterCommit: afterCommit, NoEffect: m.GetNoEffect()}, err
}

func (s *Server) resolveTransaction(ctx context.Context, p params, b *rest.ResolveBody) (wire.Transaction, error) {
	resolution := wire.Resolution(*b)
	if err := s.limits.checkResolution(resolution); err != nil {
		return wire.Transaction{}, err
	}
	return s.coordinator.Resolve(ctx, p.id, resolution)
}

func (l *Limits) checkResolution(r wire.Resolution) error {
	if r.AfterCommit != "" && r.AfterCommit != "run" && r.AfterCommit != "drop" {
		return reason.InField(reason.NotOneOf(r.AfterCommit, "run", "drop"), "after_commit")
	}
	if r.NoEffect && r.AfterCommit == "run" {
		return reason.InField(reason.New(reason.InvalidField, "omit one of the two",
			"a transaction with no_effect cannot run its after-commit actions"), "after_commit")
	}
	if r.Note == "" || len(r.Note) > l.MaxNoteBytes {
		return reason.InField(reason.New(reason.InvalidField,
			fmt.Sprintf("describe what you found and did, in 1 to %d bytes", l.MaxNoteBytes), "it has %d bytes", len(r.Note)), "note")
	}
	return nil
}

func (g *guard) Resolve(ctx context.Context, id string, r wire.Resolution) (wire.Transaction, error) {
	c, err := g.allow(ctx, "ResolveTransaction")
	if err != nil {
		return wire.Transaction{}, err
	}
	t, err := g.next.Resolve(c.all(ctx), id, r)
	var statement []any
	if r.NoEffect {
		statement = []any{"no_effect", true}
	}
	g.audit.action(c, id, r.Note, err, statement...)
	return g.redact(c, t, err)
}

func settleBody(m *assentv1.SettleBranchRequest) (*rest.SettleBody, error) {
	outcome, err := outcomes.read(m.GetOutcome(), "outcome")
	return &rest.SettleBody{Outcome: outcome, Reason: m.GetReason(), DryRun: m.GetDryRun(), Force: m.GetForce()}, err
}

func (s *Server) settleBranch(ctx context.Context, p params, b *rest.SettleBody) (wire.Transaction, error) {
	settlement, err := s.limits.settlement(p.branch, b)
	if err != nil {
		return wire.Transaction{}, err
	}
	return s.coordinator.Settle(ctx, p.id, p.branch, settlement)
}

// settlement validates an operator's request to settle a branch.
func (l *Limits) settlement(branch string, b *rest.SettleBody) (wire.Settlement, error) {
	if err := checkBranch(branch); err != nil {
		return wire.Settlement{}, err
	}
	if known := []string{"committed", "rolled_back", "done", "undone"}; !slices.Contains(known, b.Outcome) {
		return wire.Settlement{}, reason.InField(reason.NotOneOf(b.Outcome, known...), "outcome")
	}
	if err := l.checkReason(b.Reason); err != nil {
		return wire.Settlement{}, err
	}
	return wire.Settlement{Outcome: b.Outcome, Reason: b.Reason, DryRun: b.DryRun, Force: b.Force}, nil
}

func (l *Limits) checkReason(text string) error {
	if strings.TrimSpace(text) == "" || len(text) > l.MaxNoteBytes {
		return reason.InField(reason.New(reason.InvalidField, fmt.Sprintf("describe what you found, in 1 to %d bytes", l.MaxNoteBytes),
			"%.40q is blank or too long", text), "reason")
	}
	return nil
}

func checkBranch(branch string) error {
	if n, err := strconv.ParseUint(branch, 10, 32); err != nil || n == 0 || strconv.FormatUint(n, 10) != branch {
		return reason.InField(reason.New(reason.InvalidField,
			`the ids of a transaction's branches are "1", "2" and so on: see GET /v1/transactions/{id}`,
			"%.40q is not a valid branch id", branch), "branch")
	}
	return nil
}

func (g *guard) Settle(ctx context.Context, id, branch string, s wire.Settlement) (wire.Transaction, error) {
	c, err := g.allow(ctx, "SettleBranch")
	if err != nil {
		return wire.Transaction{}, err
	}
	t, err := g.next.Settle(c.all(ctx), id, branch, s)
	if !s.DryRun {
		g.audit.action(c, id+"/"+branch, s.Reason, err)
	}
	return g.redact(c, t, err)
}

func (s *Server) retryBranch(ctx context.Context, p params, _ none) (wire.RetryResult, error) {
	return s.coordinator.RetryBranch(ctx, p.id, p.branch)
}

func (g *guard) RetryBranch(ctx context.Context, id, branch string) (wire.RetryResult, error) {
	return g.retry(ctx, "RetryBranch", id, branch, g.next.RetryBranch)
}

func (s *Server) republishMessage(ctx context.Context, p params, _ none) (wire.RetryResult, error) {
	return s.coordinator.RepublishMessage(ctx, p.id, p.branch)
}

func (g *guard) RepublishMessage(ctx context.Context, id, branch string) (wire.RetryResult, error) {
	return g.retry(ctx, "RepublishMessage", id, branch, g.next.RepublishMessage)
}

func (g *guard) retry(
	ctx context.Context, method, id, branch string, next func(context.Context, string, string) (wire.RetryResult, error),
) (wire.RetryResult, error) {
	c, err := g.allow(ctx, method)
	if err != nil {
		return wire.RetryResult{}, err
	}
	r, err := next(c.all(ctx), id, branch)
	g.audit.action(c, id+"/"+branch, "", err)
	if !c.seesData(&r.Transaction) {
		r.Error = wire.Redact(r.Error)
	}
	r.Transaction, err = g.redact(c, r.Transaction, err)
	return r, err
}

func retriedJSON(r *wire.RetryResult) *rest.RetryResult {
	return &rest.RetryResult{
		Transaction: oneTransactionJSON(&r.Transaction), Asked: uint32(r.Called), Answered: uint32(r.Responded), Error: r.Error,
	}
}

func retriedProto(r *wire.RetryResult) *assentv1.RetryBranchResponse {
	return &assentv1.RetryBranchResponse{
		Transaction: transactionProto(&r.Transaction),
		Asked:       uint32(r.Called),
		Answered:    uint32(r.Responded),
		Error:       utf8Only(r.Error),
	}
}
