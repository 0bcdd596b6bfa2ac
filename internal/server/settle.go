package server

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/reason"
	"github.com/assent-tx/assent/internal/server/rest"
	"github.com/assent-tx/assent/internal/wire"
)

func resolveTransaction(s *Server, ctx context.Context, r *request) (any, error) {
	id := r.PathValue("id")
	if err := checkID(id); err != nil {
		return nil, err
	}
	var b rest.ResolveBody
	if err := r.decode(&b); err != nil {
		return nil, err
	}
	resolution := wire.Resolution(b)
	if err := s.limits.checkResolution(resolution); err != nil {
		return nil, err
	}
	return transactionAnswer(s.coordinator.Resolve(ctx, id, resolution))
}

func (v *transactionService) ResolveTransaction(ctx context.Context, r *assentv1.ResolveTransactionRequest) (*assentv1.Transaction, error) {
	if err := checkNamed(r, r.GetId()); err != nil {
		return nil, err
	}
	afterCommit, err := afterCommits.read(r.GetAfterCommit(), "after_commit")
	if err != nil {
		return nil, err
	}
	resolution := wire.Resolution{Note: r.GetNote(), AfterCommit: afterCommit}
	if err := v.s.limits.checkResolution(resolution); err != nil {
		return nil, err
	}
	return transactionMessage(v.s.coordinator.Resolve(ctx, r.GetId(), resolution))
}

func (l *Limits) checkResolution(r wire.Resolution) error {
	if r.AfterCommit != "" && r.AfterCommit != "run" && r.AfterCommit != "drop" {
		return reason.InField(reason.NotOneOf(r.AfterCommit, "run", "drop"), "after_commit")
	}
	if r.Note == "" || len(r.Note) > l.MaxNoteBytes {
		return reason.InField(reason.New(reason.InvalidField, fmt.Sprintf("describe what you found and did, in 1 to %d bytes", l.MaxNoteBytes), "it has %d bytes", len(r.Note)), "note")
	}
	return nil
}

func settleBranch(s *Server, ctx context.Context, r *request) (any, error) {
	id, branch := r.PathValue("id"), r.PathValue("branch")
	if err := checkID(id); err != nil {
		return nil, err
	}
	var b rest.SettleBody
	if err := r.decode(&b); err != nil {
		return nil, err
	}
	settlement, err := s.limits.settlement(branch, &b)
	if err != nil {
		return nil, err
	}
	return transactionAnswer(s.coordinator.Settle(ctx, id, branch, settlement))
}

func (v *transactionService) SettleBranch(ctx context.Context, r *assentv1.SettleBranchRequest) (*assentv1.Transaction, error) {
	if err := checkNamed(r, r.GetId()); err != nil {
		return nil, err
	}
	outcome, err := outcomes.read(r.GetOutcome(), "outcome")
	if err != nil {
		return nil, err
	}
	settlement, err := v.s.limits.settlement(r.GetBranch(), &rest.SettleBody{Outcome: outcome, Reason: r.GetReason(), DryRun: r.GetDryRun(), Force: r.GetForce()})
	if err != nil {
		return nil, err
	}
	return transactionMessage(v.s.coordinator.Settle(ctx, r.GetId(), r.GetBranch(), settlement))
}

// settlement validates an operator's request to settle a branch.
func (l *Limits) settlement(branch string, b *rest.SettleBody) (wire.Settlement, error) {
	if err := checkBranch(branch); err != nil {
		return wire.Settlement{}, err
	}
	if known := []string{"committed", "rolled_back", "done", "undone"}; !slices.Contains(known, b.Outcome) {
		return wire.Settlement{}, reason.InField(reason.NotOneOf(b.Outcome, known...), "outcome")
	}
	if strings.TrimSpace(b.Reason) == "" || len(b.Reason) > l.MaxNoteBytes {
		return wire.Settlement{}, reason.InField(reason.New(reason.InvalidField, fmt.Sprintf("describe what you found, in 1 to %d bytes", l.MaxNoteBytes), "%.40q is blank or too long", b.Reason), "reason")
	}
	return wire.Settlement{Outcome: b.Outcome, Reason: b.Reason, DryRun: b.DryRun, Force: b.Force}, nil
}

func checkBranch(branch string) error {
	if n, err := strconv.ParseUint(branch, 10, 32); err != nil || n == 0 || strconv.FormatUint(n, 10) != branch {
		return reason.InField(reason.New(reason.InvalidField, `the ids of a transaction's branches are "1", "2" and so on: see GET /v1/transactions/{id}`, "%.40q is not a valid branch id", branch), "branch")
	}
	return nil
}

func retryBranch(s *Server, ctx context.Context, r *request) (any, error) {
	id, branch := r.PathValue("id"), r.PathValue("branch")
	if err := cmp.Or(checkID(id), checkBranch(branch), r.decodeIfAny(&struct{}{})); err != nil {
		return nil, err
	}
	v, err := s.coordinator.RetryBranch(ctx, id, branch)
	if err != nil {
		return nil, err
	}
	return &rest.Retried{Transaction: new(transactionJSON(&v.Transaction, maxDepth)), Asked: uint32(v.Asked), Answered: uint32(v.Answered), Error: v.Error}, nil
}

func (v *transactionService) RetryBranch(ctx context.Context, r *assentv1.RetryBranchRequest) (*assentv1.RetryBranchResponse, error) {
	if err := cmp.Or(checkNamed(r, r.GetId()), checkBranch(r.GetBranch())); err != nil {
		return nil, err
	}
	got, err := v.s.coordinator.RetryBranch(ctx, r.GetId(), r.GetBranch())
	if err != nil {
		return nil, err
	}
	return &assentv1.RetryBranchResponse{Transaction: transactionProto(&got.Transaction), Asked: uint32(got.Asked), Answered: uint32(got.Answered), Error: utf8Only(got.Error)}, nil
}
