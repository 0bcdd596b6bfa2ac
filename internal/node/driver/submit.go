package driver

import (
	"context"
	"slices"

	"github.com/assent-tx/assent/internal/core/flow"
	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/fault/mutant"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Submit starts a one-shot transaction, or finds the existing one with the same id or idempotency key, and waits
// according to s.Wait. The context bounds the wait, not the transaction.
func (d *Driver) Submit(ctx context.Context, s wire.Submission) (wire.Transaction, error) {
	if s.ID == "" {
		return d.SubmitWithNewID(ctx, s, d.Submit)
	}
	id, err := parseID(s.ID)
	if err != nil {
		return wire.Transaction{}, err
	}
	t, refused := d.sendKeyed(ctx, &keyedRequest{
		id: id, key: s.IdempotencyKey, wait: waitMode(s.Wait),
		send: func(claim shard.KeyClaim) (wire.Transaction, *reason.Error) { return d.submit(ctx, id, &s, claim) },
		repeats: func(w storedWork) bool {
			return w.matches(&s) || slices.ContainsFunc(respelledSubmissions(&s), w.matches)
		},
	})
	return t, asError(refused)
}

func (d *Driver) submit(ctx context.Context, id txnid.ID, s *wire.Submission, claim shard.KeyClaim) (wire.Transaction, *reason.Error) {
	submit := func(s *wire.Submission) (wire.Transaction, *reason.Error) {
		return d.withRegistry(ctx, s.Services, func(reg *registry) (wire.Transaction, *reason.Error) {
			return d.submitOnce(ctx, reg, id, s, claim)
		})
	}
	t, refused := submit(s)
	if refused != nil && refused.Code == reason.IDConflict {
		for _, other := range respelledSubmissions(s) {
			if t, err := submit(other); err == nil || err.Code != reason.IDConflict {
				return t, err
			}
		}
	}
	return t, d.explainUpgrade(refused, s.Acts)
}

// respelledSubmissions returns copies of a submission with the other spellings of its payloads.
func respelledSubmissions(s *wire.Submission) (others []*wire.Submission) {
	given := make([][]byte, len(s.Operations))
	for i := range s.Operations {
		given[i] = s.Operations[i].Payload
	}
	for _, payloads := range respelled(given) {
		other := *s
		other.Operations = slices.Clone(s.Operations)
		for i := range payloads {
			other.Operations[i].Payload = payloads[i]
		}
		others = append(others, &other)
	}
	return others
}

// asError converts a nil *reason.Error to a nil error.
func asError(refused *reason.Error) error {
	if refused == nil {
		return nil
	}
	return refused
}

func (d *Driver) submitOnce(
	ctx context.Context, reg *registry, id txnid.ID, s *wire.Submission, claim shard.KeyClaim,
) (wire.Transaction, *reason.Error) {
	r := d.home(id)
	b, wait, err := d.begin(reg, id, s)
	if err != nil {
		// If the id is already known, its record determines the response, regardless of the current
		// registry and limits.
		if t, known := d.known(ctx, id, s); known != nil {
			return t, known.err
		}
		return wire.Transaction{}, err
	}
	if err := d.checkResubmission(ctx, reg, id, s.DecidedBy); err != nil {
		return wire.Transaction{}, err
	}
	token := shard.Token(d.tokens.Add(1))
	rep := r.do(ctx, token, &shard.Submit{
		Token:  token,
		ID:     id,
		Digest: b.Digest,
		Work:   shard.WorkOf(b.Branches),
		Begin:  txn.AppendBegin(make([]byte, 0, 640), b),
		Locks:  b.Locks,
		Demand: beginDemand(d.registry.Load(), b, s),
		Wait:   wait,
		Labels: txn.LabelsOf(s.Labels),
		Claim:  claim,
	}, &shard.Cancel{ID: id})
	t, err := d.computed(&rep)
	if err != nil {
		return d.orArchived(ctx, id, t, err, archivedSubmit(s))
	}
	t.Mark = d.markOf(reg, rep.View)
	return t, nil
}

// knownID is the result of a submission whose id already has a record.
type knownID struct{ err *reason.Error }

// known returns the existing transaction with a submission's id, along with a conflict error if it was
// created by a different request. The *knownID is nil only if the lookup has ended and found no such transaction.
func (d *Driver) known(ctx context.Context, id txnid.ID, s *wire.Submission) (wire.Transaction, *knownID) {
	var record *txn.Txn // a copy, which is compared outside the shard's loop
	expired := false
	err := d.whenRecorded(ctx, id, func(sh *shard.Shard) bool { return sh.UnderWay(id) }, func(sh *shard.Shard) {
		expired = sh.State().Expired(id)
		if t := sh.State().Get(id); t != nil {
			record = new(*t)
			record.Branches = slices.Clone(t.Branches)
		}
	})
	if err != nil && !mutant.On("timeout-means-new-id") {
		return wire.Transaction{}, &knownID{err}
	}
	if expired {
		if archived, _, _ := d.lookUp(ctx, id); archived != nil {
			t, err := archivedSubmit(s)(ctx, archived)
			return t, &knownID{err}
		}
		if ctx.Err() != nil { // the archive may have the id
			return wire.Transaction{}, &knownID{flow.ShardInbox.Reject()}
		}
	}
	if record == nil {
		return wire.Transaction{}, nil
	}
	asOwner := wire.WithCaller(ctx, wire.Caller{Name: wire.CallerOf(ctx).Name}) // read access does not permit a replay
	t, failed := d.get(asOwner, id, false)
	switch {
	case failed != nil:
		return wire.Transaction{}, &knownID{asReason(failed)}
	case !repeats(s, record):
		return t, &knownID{shard.OtherBody(t.ID, t.State)}
	}
	t.Replayed = true
	return t, &knownID{}
}

// repeats reports whether a submission requests the same work as a record. The submission may far exceed
// the limits, so nothing is computed from it unless it has as many operations as the record.
func repeats(s *wire.Submission, record *txn.Txn) bool {
	if recordedOperations(record) != operationCount(s) {
		return record.NeverBegun
	}
	branches, _ := branchesOf(s, nil)
	return shard.Asks(record, submissionDigest(s), shard.WorkOf(branches))
}

func recordedOperations(t *txn.Txn) (n int) {
	for i := range t.Branches {
		n += int(t.Branches[i].Count)
	}
	return n
}

// whenRecorded runs look on the id's home shard once no record for the id is in flight. Rejecting a request
// while an earlier attempt's record is in flight would be wrong, since that attempt may still succeed.
// It fails with OUTCOME_UNKNOWN if the record's fate is not known in time.
func (d *Driver) whenRecorded(ctx context.Context, id txnid.ID, proposed func(*shard.Shard) bool, look func(*shard.Shard)) *reason.Error {
	for range 2 {
		pending := false
		if err := d.home(id).run(ctx, func(sh *shard.Shard) {
			pending = proposed(sh)
			if !pending {
				look(sh)
			}
		}); err != nil {
			return asReason(err)
		}
		if !pending {
			return nil
		}
		// a barrier: ordered after that record in the log
		if _, err := d.get(wire.WithCaller(ctx, wire.Caller{}), id, false); err != nil && asReason(err).Code != reason.NotFound {
			break
		}
	}
	err := reason.New(reason.OutcomeUnknown, "retry the same request: it is executed only once",
		"an earlier request for %s that this one duplicates is in progress", id)
	err.Details = map[string]string{"id": id.String()}
	err.RetryAfterMs = 100
	return err
}

func (d *Driver) timeoutMs(s *wire.Submission) uint32 {
	if s.Timeout <= 0 {
		return d.runners[0].sh.DefaultTimeoutMs()
	}
	return millis(s.Timeout, 0)
}

// begin computes the BEGIN record: the branches in the order of their first operation, the folded lock
// set, and the digests.
func (d *Driver) begin(reg *registry, id txnid.ID, s *wire.Submission) (*txn.Begin, shard.WaitMode, *reason.Error) {
	if s.Refusal != nil {
		return nil, 0, s.Refusal
	}
	if err := wire.CheckLabels(s.Labels); err != nil {
		return nil, 0, asReason(err)
	}
	if len(s.Operations) == 0 {
		return nil, 0, reason.New(reason.EmptyOperations, "specify at least one operation", "the transaction has no operations")
	}
	var few [16]int
	branches, branchIndex := branchesOf(s, few[:0])
	b := &txn.Begin{ID: id, TimeoutMs: d.timeoutMs(s), TraceParent: s.TraceParent, Branches: branches}
	b.Digest = submissionDigest(s)
	needs := make([]lock.Need, 0, 4*len(s.Operations))
	position := make([]uint32, len(branches)) // of each branch's next operation
	capable, covered, ordered := true, true, false
	for i := range s.Operations {
		op := &s.Operations[i]
		v, err := reg.active(op.Service)
		if err != nil {
			return nil, 0, err
		}
		at := branchIndex[i]
		b.Branches[at].Generation, b.Branches[at].Version, b.Branches[at].Isolated = v.Generation, v.Version, v.Isolated
		if b.Branches[at].Act, err = actionOf(op, false, v, operationRef{id: id, index: i}); err != nil {
			return nil, 0, err
		}
		var derived derivation
		if needs, derived, err = d.derive(needs, reg.find(v.Name), op, b.Branches[at].Act, operationRef{id: id, index: i}); err != nil {
			return nil, 0, err
		}
		if derived.commutes {
			b.Branches[at].Commuting = append(b.Branches[at].Commuting, position[at])
		}
		position[at]++
		ordered = ordered || op.Order != ""
		if op.Action == "" {
			capable, covered = capable && v.Capabilities&txn.OnePhase != 0, covered && derived.covers && !derived.commutes
		}
		if derived.declared && len(op.Locks) == 0 {
			continue
		}
		if needs, err = d.needs(needs, op, v, operationRef{id: id, index: i}); err != nil {
			return nil, 0, err
		}
	}
	if s.DecidedBy != nil {
		var err *reason.Error
		needs, err = d.addDecider(reg, s, b, needs)
		if err != nil {
			return nil, 0, err
		}
	}
	if err := checkBeginOrder(b); err != nil {
		return nil, 0, err
	}
	// A wait inside the participant could reorder one-phase commits after they have taken their tickets. Locks
	// that commute do not prevent that: a debit could be published before the credit that made it possible.
	b.OnePhase = capable && (covered || !ordered) && preparesOnlyOne(b.Branches)
	if d.cfg.NoOnePhaseMessages && len(b.Branches) > 1 {
		b.OnePhase = false
	}
	needs, err := foldNeeds(needs)
	if err != nil {
		return nil, 0, err
	}
	b.Locks, b.Foreign = d.split(reg, id.Shard(d.cfg.Shards), needs)
	return b, waitMode(s.Wait), nil
}

// preparesOnlyOne reports whether exactly one branch is not a message, and that branch is prepared.
func preparesOnlyOne(branches []txn.BeginBranch) bool {
	prepared := 0
	for i := range branches {
		if a := branches[i].Act; a == nil {
			prepared++
		} else if a.Kind != txn.Retriable {
			return false
		}
	}
	return prepared == 1
}

// branchesOf groups a submission into branches: one per service for prepared operations, and one per
// action, in order of first appearance. It appends each operation's branch index to places. Fields
// that come from the registry are left unset.
func branchesOf(s *wire.Submission, branchIndex []int) ([]txn.BeginBranch, []int) {
	list := make([]txn.BeginBranch, 0, min(len(s.Operations), 4))
	prepared, waits := map[string]int{}, map[[2]int]bool{} // branch index by service; pairs already in an After
	for i := range s.Operations {
		op := &s.Operations[i]
		at, found := prepared[op.Service]
		if !found || op.Action != "" {
			at = len(list)
			list = append(list, txn.BeginBranch{Service: op.Service})
			if op.Action == "" {
				prepared[op.Service] = at
			}
		}
		b := &list[at]
		b.Ops, branchIndex = append(b.Ops, op.Payload), append(branchIndex, at)
		if op.Action != "" {
			b.Act, b.Digest = &txn.Action{Name: op.Action}, actionDigest(op)
		}
		for _, j := range op.After {
			if other := branchIndex[j]; other != at && !waits[[2]int{at, other}] {
				waits[[2]int{at, other}] = true
				b.After = append(b.After, uint32(other))
			}
		}
	}
	for i := range list {
		if list[i].Act == nil {
			list[i].Digest = payloadDigest(list[i].Ops)
		}
	}
	if s.DecidedBy != nil {
		list = append(list, checkBranch(s.DecidedBy))
	}
	return list, branchIndex
}

// foldNeeds calls lock.Fold and enforces a record's lock limit, toward which each key's ancestors count.
func foldNeeds(needs []lock.Need) ([]lock.Need, *reason.Error) {
	set := lock.Fold(needs)
	if len(set) > txn.MaxNeeds {
		return nil, reason.New(reason.TooManyKeys, "lock parent keys, which cover all keys below them",
			"%d locks, including parent segments; at most %d are allowed", len(set), txn.MaxNeeds)
	}
	bytes := 0
	for i := range set {
		bytes += len(set[i].Key)
	}
	if bytes > maxLockBytes {
		return nil, reason.New(reason.TooManyKeys, "lock parent keys, which cover all keys below them",
			"the locks have %d bytes, including parent segments; at most %d are allowed", bytes, maxLockBytes)
	}
	return set, nil
}

// maxLockBytes keeps a record well within the log's limit on an entry. The limit on a request does not ensure
// that, since a small payload can derive many long keys.
const maxLockBytes = 8 << 20

func unknownError(service string) *reason.Error {
	hint := "check the name with assent service list; to add the service, start its agent or register it with PUT /v1/services/" + service
	return reason.New(reason.UnknownService, hint, "service %q is not registered", service)
}

func drainingError(service string) *reason.Error {
	return reason.New(reason.ServiceDraining, "wait until it is removed, then register it again", "service %q is being removed", service)
}

func waitMode(w wire.WaitMode) shard.WaitMode {
	switch w {
	case wire.WaitDecided:
		return shard.WaitDecided
	case wire.WaitCompleted:
		return shard.WaitCompleted
	case wire.WaitNone:
		return shard.WaitNone
	case wire.WaitDefault:
	}
	return shard.WaitDefault
}

const keyHint = "segments separated by '/', UTF-8 in NFC, at most 256 bytes and 16 segments"

// needs appends the locks of an operation. An operation that declares no keys locks its whole service,
// unless it is an action or the service isolates itself ("No keys, whole service" in docs/internals/protocol.md).
func (d *Driver) needs(dst []lock.Need, op *wire.Operation, v *txn.Service, at operationRef) ([]lock.Need, *reason.Error) {
	if v.Isolated || op.Action != "" && len(op.Locks) == 0 {
		return dst, nil
	}
	if len(op.Locks) == 0 {
		if v.RequireKeys {
			return dst, reason.New(reason.KeysRequired, "declare the keys that the operation uses under \"locks\"",
				"service %q was registered with require_keys, but %s declares no keys", v.Name, at)
		}
		d.undeclared(v.Name, at)
		mode := lock.X
		if mutant.On("undeclared-keys-shared") {
			mode = lock.S
		}
		return append(dst, lock.Need{Key: v.Name, Mode: mode}), nil
	}
	for i := range op.Locks {
		l := &op.Locks[i]
		if err := lock.CheckKey(l.Key); err != nil && l.Key != wire.WholeService {
			return dst, reason.New(reason.InvalidKey, keyHint, "lock key %q: %v", l.Key, err)
		}
		dst = append(dst, d.need(v.Name, *l))
		// Keys that look identical must conflict. The key is also locked as written, because that is what
		// earlier versions lock, and their transactions and nodes may still be running.
		if seen := lock.Visible(l.Key); seen != l.Key {
			dst = append(dst, d.need(v.Name, wire.DeclaredLock{Key: seen, Mode: l.Mode}))
		}
	}
	return dst, nil
}

// need converts a lock on a key of a service.
func (d *Driver) need(service string, l wire.DeclaredLock) lock.Need {
	need := lock.Need{Key: service, Mode: lock.X}
	if l.Key != wire.WholeService {
		need.Key += "/" + l.Key
	}
	switch l.Mode {
	case wire.Shared:
		need.Mode = lock.S
	case wire.Update:
		need.Mode = lock.U
		if d.Level() < txn.LevelUpdates { // earlier versions do not support lock.U
			need.Mode = lock.UBefore
		}
	case wire.Commute:
		need.Mode = lock.C
	case wire.Exclusive:
	}
	return need
}

func parseID(s string) (txnid.ID, error) {
	id, err := txnid.Parse(s)
	if err != nil {
		return id, reason.New(reason.InvalidID, "use UUIDv7 ids (RFC 9562), in lower case", "%q: %v", s, err)
	}
	return id, nil
}

// Transaction returns the current state of a transaction, with the payloads of its unfinished branches.
func (d *Driver) Transaction(ctx context.Context, id string) (wire.Transaction, error) {
	tid, err := parseID(id)
	if err != nil {
		return wire.Transaction{}, err
	}
	return d.get(ctx, tid, true)
}

func (d *Driver) get(ctx context.Context, id txnid.ID, payloads bool) (wire.Transaction, error) {
	token := shard.Token(d.tokens.Add(1))
	rep := d.home(id).do(ctx, token, &shard.Get{Token: token, ID: id}, &shard.Cancel{ID: id})
	t, err := d.orArchived(ctx, id, withData(rep.View, payloads), rep.Err, archivedGet)
	return t, asError(err)
}

// Rollback aborts an undecided transaction. For an unknown id, it ensures that the id can never begin.
func (d *Driver) Rollback(ctx context.Context, id string) (wire.Transaction, error) {
	tid, err := parseID(id)
	if err != nil {
		return wire.Transaction{}, err
	}
	check, unchecked := d.checkBeforeRollback(ctx, tid)
	if unchecked != nil {
		return wire.Transaction{}, unchecked
	}
	if check != nil && check.Ruling == localcommit.MustCommit {
		return wire.Transaction{}, committedLocally(tid, check.Service)
	}
	if check != nil && check.Ruling == localcommit.MustWait && len(check.Silent) > 0 { // an older agent would act on the abort
		return wire.Transaction{}, markUnchecked(tid, check.Silent[0])
	}
	token := shard.Token(d.tokens.Add(1))
	rep := d.home(tid).do(ctx, token, &shard.Rollback{Token: token, ID: tid}, &shard.Cancel{ID: tid})
	t, refused := d.orArchived(ctx, tid, withData(rep.View, false), rep.Err, archivedRollback)
	if refused != nil && refused.Code == reason.IDExpired {
		refused = d.explainExpiry(ctx, tid, refused, check)
	}
	return t, asError(refused)
}

var postedWork = map[string]shard.PostedWork{"run": shard.RunPosted, "drop": shard.DropPosted}

// Resolve closes a hazard with an operator's note.
func (d *Driver) Resolve(ctx context.Context, id string, r wire.Resolution) (wire.Transaction, error) {
	tid, err := parseID(id)
	if err != nil {
		return wire.Transaction{}, err
	}
	if len(r.Note) == 0 || len(r.Note) > txn.MaxMessageBytes {
		return wire.Transaction{}, reason.New(reason.InvalidField, "describe what you found and did",
			"note: %d bytes; 1 to %d are allowed", len(r.Note), txn.MaxMessageBytes)
	}
	token := shard.Token(d.tokens.Add(1))
	rep := d.home(tid).do(ctx, token, &shard.Resolve{Token: token, ID: tid, Note: r.Note, Posted: postedWork[r.AfterCommit]},
		&shard.Cancel{ID: tid})
	return d.result(&rep)
}

// PutService registers a service, or replaces its endpoints and limits.
func (d *Driver) PutService(ctx context.Context, spec wire.ServiceSpec) (wire.Service, error) {
	v, err := d.service(&spec)
	if err != nil {
		return wire.Service{}, err
	}
	token := shard.Token(d.tokens.Add(1))
	ev := &shard.PutService{Token: token, Service: v}
	if spec.NeedsLevel11() {
		ev.Level = txn.LevelCommute
	}
	if spec.ListsOnlyCleanup() {
		ev.Level = txn.LevelInstanceTraits
	}
	rep := d.runners[0].do(ctx, token, ev, &shard.Cancel{Name: v.Name})
	return d.serviceResult(&rep)
}

// AcceptBroker moves a service to another broker, and keeps its outbox.
func (d *Driver) AcceptBroker(ctx context.Context, q wire.BrokerChange) (wire.Service, error) {
	token := shard.Token(d.tokens.Add(1))
	rep := d.runners[0].do(ctx, token, &shard.AcceptBroker{Token: token, Service: q.Service, Broker: q.Broker, Reason: q.Reason},
		&shard.Cancel{Name: q.Service})
	if rep.Err != nil && rep.Err.Code == reason.UnknownService {
		rep.Err.Code = reason.NotFound
	}
	return d.serviceResult(&rep)
}

// DeleteService drains a service and removes it. If ctx ends first, it returns the draining service,
// which is removed once its last transaction has ended.
func (d *Driver) DeleteService(ctx context.Context, name string) (wire.Service, error) {
	token := shard.Token(d.tokens.Add(1))
	rep := d.runners[0].do(ctx, token, &shard.DeleteService{Token: token, Name: name}, &shard.Cancel{Name: name})
	if rep.Err != nil && rep.Err.Code == reason.UnknownService {
		rep.Err.Code = reason.NotFound
	}
	return d.serviceResult(&rep)
}
