package backend

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/protocol/outcome"
	"github.com/assent-tx/assent/participant/internal/protocol"
	"github.com/assent-tx/assent/participant/internal/store"
)

// Evidence returns the outcomes of up to evidence.MaxBranches branches, with the server's run and watermarks.
func (b *Backend) Evidence(ctx context.Context, r evidence.Request) (evidence.Report, error) {
	first, err := b.readEvidence(ctx, r)
	if err != nil || !slices.Contains(first.Outcomes, outcome.Unknown) {
		return first, err
	}
	// A prepared transaction's row is invisible, so an unknown branch may be prepared. List the prepared branches, and
	// then read the rows again, because a branch may have committed before the listing.
	prepared, err := b.preparedBranches(ctx)
	if err != nil {
		return evidence.Report{}, err
	}
	report, err := b.readEvidence(ctx, r)
	if err != nil {
		return evidence.Report{}, err
	}
	if report.Run != first.Run {
		return evidence.Report{}, errors.New("the server changed while outcomes were being read")
	}
	for i, branch := range r.Branches {
		if prepared[branch] && report.Outcomes[i] == outcome.Unknown {
			report.Outcomes[i] = outcome.Prepared
		}
	}
	return report, nil
}

func (b *Backend) preparedBranches(ctx context.Context) (map[evidence.Branch]bool, error) {
	const pageSize = 10_000
	prepared := map[evidence.Branch]bool{}
	var after protocol.BranchKey
	for {
		page, err := b.InDoubt(ctx, after, pageSize)
		for _, held := range page {
			after = protocol.BranchKey{Transaction: held.Transaction, Branch: held.Branch}
			prepared[evidence.Branch(after)] = true
		}
		if err != nil || len(page) < pageSize {
			return prepared, err
		}
	}
}

func (b *Backend) readEvidence(ctx context.Context, r evidence.Request) (report evidence.Report, err error) {
	read := func(s store.Querier) (err error) {
		report.Run, err = b.readRun(ctx, s)
		if err == nil {
			err = b.checkLoaded(ctx, s)
		}
		if err == nil && len(r.Branches) > 0 {
			report.Outcomes, err = b.readOutcomes(ctx, s, r.Branches)
		}
		if err == nil && r.Operations {
			report.Operations, err = b.readOperations(ctx, s, r.Branches)
		}
		if err == nil && r.MarksAfter != "" {
			report.Marks, err = b.listMarks(ctx, s, r.MarksAfter)
		}
		if err == nil {
			report.Watermarks, err = b.readWatermarks(ctx, s)
		}
		return err
	}
	if b.Dialect.SingleWriter { // a transaction would wait for the open branch
		err = b.DB.OnServer(ctx, func(conn *sql.Conn) error { return read(conn) })
	} else { // a pooler sends all queries to one server only if they are in a transaction
		err = b.DB.Transact(ctx, b.Bookkeeping, func(tx *sql.Tx) (bool, error) {
			if err := b.preferIndexes(ctx, tx); err != nil {
				return false, err
			}
			return false, read(tx)
		})
	}
	return report, err
}

// checkLoaded fails unless assent_watermark has the expected identity. If the identity is missing, the watermarks are
// missing too, and deleted rows would look like lost commits.
func (b *Backend) checkLoaded(ctx context.Context, s store.Querier) error {
	stored, err := b.readStored(ctx, s, store.IdentityRow, 0)
	if err != nil {
		return fmt.Errorf("read the identity of the database: %w", err)
	}
	if stored != b.Identity {
		return fmt.Errorf("%w: assent_watermark lacks the identity; a dump may still be loading", protocol.ErrIdentity)
	}
	return nil
}

// readRun returns the database server's current run. It fails on a standby, where a missing row proves nothing.
func (b *Backend) readRun(ctx context.Context, s store.Querier) (string, error) {
	var description string
	var standby bool
	if err := s.QueryRowContext(ctx, b.Dialect.ReadRun).Scan(&description, &standby); err != nil {
		return "", fmt.Errorf("identify the server's run: %w", err)
	}
	if standby {
		return "", b.Dialect.ErrStandby
	}
	return evidence.RunOf(description), nil
}

// checkRun returns evidence.ErrUnverified if the coordinator has verified one run of the database server, and tx
// belongs to a different run.
func (b *Backend) checkRun(ctx context.Context, tx *sql.Tx) error {
	verified := b.Forget.VerifiedRun()
	if verified == "" {
		return nil
	}
	run, err := b.readRun(ctx, tx)
	if err == nil && run != verified {
		return evidence.ErrUnverified
	}
	return err
}

func (b *Backend) readOutcomes(ctx context.Context, s store.Querier, branches []evidence.Branch) ([]string, error) {
	ids := make([]any, evidence.MaxBranches) // padded, so that one statement serves all requests
	for i := range ids {
		ids[i] = branches[min(i, len(branches)-1)].Transaction
	}
	found := make(map[evidence.Branch]outcome.Row, len(branches))
	var key evidence.Branch
	var row outcome.Row
	columns := []any{&key.Transaction, &key.Branch, &row.State, &row.OnePhase}
	if err := store.ForEachRow(ctx, s, b.Queries.ReadMany, ids, columns, func() { found[key] = row }); err != nil {
		return nil, fmt.Errorf("read outcome rows: %w", err)
	}
	if slices.ContainsFunc(branches, func(b evidence.Branch) bool { return b.Branch == evidence.LocalCommit }) {
		if err := b.readLocalCommits(ctx, s, ids, found); err != nil {
			return nil, fmt.Errorf("read local commits: %w", err)
		}
	}
	outcomes := make([]string, len(branches))
	for i, branch := range branches {
		step, err := outcome.Next(found[branch], outcome.Call{Kind: outcome.Status})
		if err != nil {
			return nil, err
		}
		outcomes[i] = step.Response.Value
	}
	return outcomes, nil
}

// readOperations returns evidence.Report.Operations.
func (b *Backend) readOperations(ctx context.Context, s store.Querier, branches []evidence.Branch) ([][]json.RawMessage, error) {
	all, names, room := make([][]json.RawMessage, len(branches)), map[string]json.RawMessage{}, evidence.MaxOperationsBytes
	for i, branch := range branches {
		row, err := store.ReadRow(ctx, s, b.Queries.Read, protocol.BranchKey(branch))
		if err == nil && isReservation(row.Operations) {
			row.Operations, err = b.payloadsOf(ctx, s, recordOf(row.Operations), names)
		}
		if err != nil {
			return nil, err
		}
		if encoded, err := json.Marshal(row.Operations); err == nil && len(encoded) <= room {
			all[i], room = row.Operations, room-len(encoded)
		}
	}
	return all, nil
}

// payloadsOf rebuilds the payloads of a reservation from its record. names caches the name of each version of an operation.
func (b *Backend) payloadsOf(
	ctx context.Context, s store.Querier, record json.RawMessage, names map[string]json.RawMessage,
) ([]json.RawMessage, error) {
	var operations []struct {
		Version string
		Args    map[string]json.RawMessage
	}
	err := json.Unmarshal(record, &operations)
	payloads := make([]json.RawMessage, len(operations))
	for i := 0; i < len(operations) && err == nil; i++ {
		version := operations[i].Version
		if names[version] == nil {
			var definition struct{ Name json.RawMessage }
			row, err := store.ReadRow(ctx, s, b.Queries.Read, definitionKey(version).BranchKey)
			if err == nil && len(row.Operations) == 1 && json.Unmarshal(row.Operations[0], &definition) == nil {
				names[version] = definition.Name // even without a name, the arguments are worth showing
			}
		}
		fields := map[string]json.RawMessage{"op": names[version]}
		maps.Copy(fields, operations[i].Args)
		payloads[i], err = json.Marshal(fields)
	}
	return payloads, err
}

func (b *Backend) readWatermarks(ctx context.Context, s store.Querier) (list []evidence.Watermark, err error) {
	var m mark
	scopes := []any{b.FirstScope, b.FirstScope + protocol.MaxShards - 1}
	err = store.ForEachRow(ctx, s, b.Queries.Watermarks, scopes, []any{&m.shards, &m.shard, &m.below}, func() {
		list = append(list, evidence.Watermark{Shard: uint32(m.shard % m.shards), Shards: uint32(m.shards), Below: m.below})
	})
	if err != nil {
		return nil, fmt.Errorf("read watermarks: %w", err)
	}
	return list, nil
}
