package txn

import (
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// This file encodes the records and the snapshot data of actions. See action.go for their meaning.

const (
	inOrderBit = 1 << iota
	nowBit
	tombstoneBit
	validateBit // validateBit and orderBit require LevelOrder
	orderBit    // the action has an order key, which is encoded after DelayMs
	runsBit     // requires LevelRuns
)

// needsLevelOrder reports whether the action uses a field that the log cannot store below LevelOrder. a may be nil.
func (a *Action) needsLevelOrder() bool { return a != nil && (a.Validate || a.Order != "") }

// needsLevelRuns reports whether the action needs LevelRuns. a may be nil. A record with such an action has a tag without a
// value, which gives the record that level.
func (a *Action) needsLevelRuns() bool { return a != nil && (a.InRuns || a.HasSeveralOrderKeys()) }

func (c *Begin) needsLevelRuns() bool {
	return slices.ContainsFunc(c.Branches, func(b BeginBranch) bool { return b.Action.needsLevelRuns() })
}

func (c *Enlist) needsLevelRuns() bool {
	return slices.ContainsFunc(c.Ops, func(op EnlistOp) bool { return op.Action.needsLevelRuns() })
}

// runsTag fails the reader unless the current record has the tag g exactly if it is needed.
func (r *reader) runsTag(g tag, needed bool) {
	tagged := false
	r.field(g, func() { tagged = true })
	if r.err == nil && tagged != needed {
		r.fail("a tag for runs that does not match the actions")
	}
}

// appendAction appends an operation's action, which may be nil, and the operation's dependencies. It encodes only what
// the client requested, and not the action's progress or result.
func appendAction(dst []byte, a *Action, after []uint32) []byte {
	if a == nil {
		dst = append(dst, 0)
	} else {
		bits := byte(0)
		for _, f := range [...]struct {
			on  bool
			bit byte
		}{
			{a.InOrder, inOrderBit},
			{a.Now, nowBit},
			{a.Tombstone, tombstoneBit},
			{a.Validate, validateBit},
			{a.Order != "", orderBit},
			{a.InRuns, runsBit},
		} {
			if f.on {
				bits |= f.bit
			}
		}
		dst = str(append(dst, byte(a.Kind), bits), a.Name)
		dst = uv(uv(dst, uint64(a.Attempts)), a.DelayMs)
		if a.Order != "" {
			dst = str(dst, a.Order)
		}
	}
	return appendIndices(dst, after)
}

func appendIndices(dst []byte, list []uint32) []byte {
	dst = uv(dst, uint64(len(list)))
	for _, i := range list {
		dst = uv(dst, uint64(i))
	}
	return dst
}

// action reads what appendAction wrote. The parameter at is the index of the operation being read, and is used to
// reject an operation that depends on itself. ordered is true if the format has the fields that LevelOrder added.
func (r *reader) action(at int, ordered bool) (a *Action, after []uint32) {
	if k := ActionKind(r.byte()); k > Check {
		r.fail("unknown kind of action")
		return nil, nil
	} else if k > 0 {
		bits := r.byte()
		hasMessageBits := bits >= validateBit
		allowsMessageBits := ordered && k == Retriable
		if bits >= runsBit<<1 || hasMessageBits && !allowsMessageBits {
			r.fail("unknown property of an action")
			return nil, nil
		}
		a = &Action{
			Kind: k, InOrder: bits&inOrderBit != 0, Now: bits&nowBit != 0, Tombstone: bits&tombstoneBit != 0,
			Name: r.string(), Attempts: r.uint32("attempts"), DelayMs: r.uint(), Validate: bits&validateBit != 0,
		}
		if bits&orderBit != 0 {
			a.Order = r.string()
			if a.Order == "" {
				r.fail("an empty order key")
			}
		}
		a.InRuns = bits&runsBit != 0
		if several := a.HasSeveralOrderKeys(); a.InRuns && (several || a.Order == "") {
			r.fail("a message in runs without exactly one order key")
		} else if several && !validKeyList(strings.Split(a.Order, OrderSeparator), MaxOrderKeys) {
			r.fail("order keys that are too many or not sorted")
		}
	}
	for _, i := range r.indices(nil) {
		if int(i) == at || int(i) >= MaxBranches {
			r.fail("an operation that comes after itself")
			return nil, nil
		}
		after = append(after, i)
	}
	return a, after
}

// hasActions reports whether a Begin has actions or dependencies, and so needs the record kind of LevelActions.
func (c *Begin) hasActions() bool {
	for i := range c.Branches {
		if c.Branches[i].Action != nil || len(c.Branches[i].After) > 0 {
			return true
		}
	}
	return false
}

func (c *Enlist) hasActions() bool {
	for i := range c.Ops {
		if c.Ops[i].Action != nil || len(c.Ops[i].After) > 0 {
			return true
		}
	}
	return false
}

// onlyAfterCommit reports whether a step consists only of after-commit actions.
func (c *Enlist) onlyAfterCommit() bool {
	for i := range c.Ops {
		if a := c.Ops[i].Action; a == nil || a.Kind != Retriable {
			return false
		}
	}
	return true
}

// prepares reports whether a step needs a two-phase branch at the service with the given index in c.Branches. The result
// is false only if the step has operations at that service and all of them are actions.
func (c *Enlist) prepares(service uint32) bool {
	acts := 0
	for i := range c.Ops {
		if op := &c.Ops[i]; op.Branch == service {
			if op.Action == nil {
				return true
			}
			acts++
		}
	}
	return acts == 0
}

func (c *Enlist) actions() (n int) {
	for i := range c.Ops {
		if c.Ops[i].Action != nil {
			n++
		}
	}
	return n
}

func (r *reader) beginActions(k kind, intern func(string) string) *Begin {
	c := r.begin(true, intern)
	for i := range c.Branches {
		b := &c.Branches[i]
		b.Action, b.After = r.action(i, k >= kindBeginExtended)
		if b.Action != nil && len(b.Ops) != 1 {
			r.fail("an action without its payload")
		}
		for _, j := range b.After {
			if int(j) >= len(c.Branches) {
				r.fail("a branch that comes after none")
			}
		}
		if r.err != nil {
			return c
		}
	}
	if k >= kindBeginExtended {
		for i := range c.Branches {
			c.Branches[i].Version = r.uint()
		}
	}
	if k >= kindBeginCommuting {
		for i := range c.Branches {
			c.Branches[i].Commuting = r.commuting(len(c.Branches[i].Ops))
		}
	}
	r.beginTail(c)
	r.runsTag(tagBeginRuns, c.needsLevelRuns())
	return c
}

func (r *reader) enlistActions(k kind, intern func(string) string) *Enlist {
	c := r.enlist(true, intern)
	for i := range c.Ops {
		c.Ops[i].Action, c.Ops[i].After = r.action(i, k >= kindEnlistExtended)
		if r.err != nil {
			return c
		}
		for _, j := range c.Ops[i].After {
			if int(j) >= i {
				r.fail("an operation that comes after a later one")
				return c
			}
		}
	}
	if k >= kindEnlistExtended {
		for i := range c.Branches {
			c.Branches[i].Version = r.uint()
		}
	}
	if k >= kindEnlistOwn {
		for i := range c.Branches {
			c.Branches[i].Own = r.bool()
		}
	}
	if k >= kindEnlistCommuting {
		for i := range c.Ops {
			op := &c.Ops[i]
			op.Commutes = r.bool()
			if op.Commutes && (op.Now || op.Action != nil) {
				r.fail("a commuting operation that does not run with the prepare")
			}
		}
	}
	r.runsTag(tagEnlistRuns, c.needsLevelRuns())
	return c
}

// CheckAction names the check of an interactive transaction. If the client goes silent, the leader calls this action to
// find out whether the client has committed locally.
type CheckAction struct {
	Service    string
	Generation uint64
	Action     string
	Payload    []byte
}

func appendOpenChecked(dst []byte, c *Open) []byte {
	dst = appendOpen(append(dst, byte(kindOpenChecked)), c)
	return bin(str(uv(str(dst, c.Check.Service), c.Check.Generation), c.Check.Action), c.Check.Payload)
}

func (r *reader) openChecked() *Open {
	c := r.open()
	c.Check = &CheckAction{Service: r.string(), Generation: r.uint(), Action: r.string(), Payload: append([]byte(nil), r.bytes()...)}
	return c
}

// AppendStart appends a START command. A replica ignores a START that follows a decision.
func AppendStart(dst []byte, c *Start) []byte {
	dst = append(append(dst, byte(kindStart)), c.ID[:]...)
	return appendIndices(flag(dst, c.Voted), c.Branches)
}

func (r *reader) start() *Start {
	return &Start{ID: r.id(), Voted: r.bool(), Branches: r.indices(nil)}
}

// AppendActed appends an ACTED command. A replica ignores the record unless the action was started and has no response
// yet, or is a message that has yet to be delivered.
func AppendActed(dst []byte, c *Acted) []byte {
	k := kindActed
	if len(c.Masked) > 0 {
		k = kindActedMasked
	}
	start := len(dst)
	dst = append(append(dst, byte(k)), c.ID[:]...)
	dst = bin(flag(uv(dst, uint64(c.Branch)), c.Refused), c.Result)
	if k == kindActedMasked {
		dst = bin(dst, c.Masked)
	}
	if c.Checked {
		dst = appendTail(dst, start, tail{{tagActedChecked, str(nil, c.Dropped)}})
	}
	return dst
}

func (r *reader) acted(k kind) *Acted {
	c := &Acted{ID: r.id(), Branch: r.uint32("branch"), Refused: r.bool(), Result: r.result()}
	if k == kindActedMasked {
		c.Masked = r.result()
	}
	r.field(tagActedChecked, func() { c.Checked, c.Dropped = true, r.string() })
	return c
}

// result copies a result out of the record. It returns nil for an empty result.
func (r *reader) result() []byte { return append([]byte(nil), r.bytes()...) }

// AppendResolveMessages appends a RESOLVE command with an operator's note. If drop is set, the pending
// after-commit actions are dropped rather than delivered.
func AppendResolveMessages(dst []byte, id txnid.ID, note string, drop bool) []byte {
	dst = append(append(dst, byte(kindResolveMessages)), id[:]...)
	return flag(str(dst, truncate(note)), drop)
}

// ---- snapshots, version 8 and later

func appendActed(dst []byte, b *Branch, level uint32, shared *sharedPayloads) []byte {
	dst = appendAction(dst, b.Action, b.After)
	if b.Action == nil {
		return dst
	}
	dst = shared.bin(append(dst, byte(b.Action.Progress)), b.Action.Result)
	if level >= LevelDoubt {
		dst = shared.bin(dst, b.Action.Masked)
	}
	if level >= LevelCheckedFields {
		dst = str(flag(dst, b.Action.Checked), b.Action.Dropped)
	}
	return dst
}

func (r *reader) actedBranch(version byte, i int, b *Branch) {
	b.Action, b.After = r.action(i, version >= snapshotVersion11)
	if b.Action == nil {
		return
	}
	if b.Action.needsLevelRuns() && version < snapshotVersion20 {
		r.fail("unknown property of an action")
	}
	b.Action.Progress = Progress(r.byte())
	if b.Action.Progress > Doubted || b.Action.Progress == Doubted && version < snapshotVersion10 {
		r.fail("unknown progress of an action")
	}
	b.Action.Result = r.result()
	if version >= snapshotVersion10 {
		b.Action.Masked = r.result()
	}
	if version >= snapshotVersion22 {
		b.Action.Checked, b.Action.Dropped = r.bool(), r.string()
	}
}
