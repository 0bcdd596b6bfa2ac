package txn

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/refusal"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// reader decodes commands and snapshots. It remembers its first error.
type reader struct {
	b   []byte
	err error

	// source supplies a snapshot in chunks, and window buffers the chunks. If source is set, b is the unread part of
	// window; see source.go.
	source Source
	window []byte

	// tail has the tagged fields of the record that is being read, if it has any (tail.go). In that case b holds only
	// the rest of the record's body, and afterTail holds the records that follow.
	tail      tail
	afterTail []byte
}

func (r *reader) fail(what string) {
	if r.err == nil {
		r.err = fmt.Errorf("%w: %s", ErrFormat, what)
	}
	r.b = nil
}

func (r *reader) uint() uint64 {
	r.has(binary.MaxVarintLen64)
	v, n := binary.Uvarint(r.b)
	// Accept only minimal encodings, so that equal states have equal bytes.
	if n <= 0 || n > 1 && r.b[n-1] == 0 {
		r.fail("bad integer")
		return 0
	}
	r.b = r.b[n:]
	return v
}

func (r *reader) uint32(what string) uint32 {
	v := r.uint()
	if v > 1<<32-1 {
		r.fail(what + " out of range")
		return 0
	}
	return uint32(v)
}

// count reads a length, and fails if it exceeds limit or the number of remaining bytes.
func (r *reader) count(limit int, what string) int {
	v := r.uint()
	if v > uint64(limit) || !r.has(int(v)) {
		r.fail(what + ": too many")
		return 0
	}
	return int(v)
}

// length reads a count that has no limit of its own, but must not exceed the number of remaining bytes.
func (r *reader) length(what string) int { return r.count(math.MaxInt32, what) }

func (r *reader) take(n int) []byte {
	if !r.has(n) {
		r.fail("cut short")
		return nil
	}
	v := r.b[:n]
	r.b = r.b[n:]
	return v
}

func (r *reader) byte() byte {
	if !r.has(1) {
		r.fail("cut short")
		return 0
	}
	v := r.b[0]
	r.b = r.b[1:]
	return v
}

func (r *reader) bool() bool {
	v := r.byte()
	if v > 1 {
		r.fail("bad flag")
	}
	return v == 1
}

// bytes reads a byte string. The result aliases the input. If the reader streams from a source, the result is valid
// only until the next read.
func (r *reader) bytes() []byte { return r.take(r.length("bytes")) }

func (r *reader) string() string { return string(r.bytes()) }

func (r *reader) id() (id txnid.ID) {
	copy(id[:], r.take(len(id)))
	return id
}

func (r *reader) digest() (d [32]byte) {
	copy(d[:], r.take(len(d)))
	return d
}

func (r *reader) indices(dst []uint32) []uint32 {
	n := r.count(MaxBranches, "branch list")
	for range n {
		dst = append(dst, r.uint32("branch"))
	}
	return dst
}

// commuting reads Branch.Commuting for a branch with the given number of operations.
func (r *reader) commuting(operations int) (list []uint32) {
	for n := r.count(operations, "commuting operations"); n > 0 && r.err == nil; n-- {
		i := r.uint32("operation")
		if int(i) >= operations {
			r.fail("a commuting operation that its branch does not have")
		}
		list = append(list, i)
	}
	return list
}

func (r *reader) branchStatus() BranchStatus {
	f := BranchStatus(r.byte())
	if f < BranchOpen || f > BranchDropped {
		r.fail("unknown fate")
		return BranchOpen
	}
	return f
}

func (r *reader) service() *Service {
	v := &Service{
		Name: r.string(), Generation: r.uint(), PrepareURL: r.string(),
		CommitURL: r.string(), RollbackURL: r.string(), StatusURL: r.string(),
	}
	n := r.count(MaxResources, "resources")
	for range n {
		v.Resources = append(v.Resources, r.string())
	}
	v.Capabilities = Capability(r.byte())
	v.Isolated = r.bool()
	v.RequireKeys = r.bool()
	v.MaxInFlight = r.uint32("max in flight")
	v.PrepareTimeoutMs = r.uint32("timeout")
	v.FinishTimeoutMs = r.uint32("timeout")
	v.RegisteredMs = r.uint()
	v.UpdatedMs = r.uint()
	v.Draining = r.bool()
	return v
}

// executor reads a registration that includes ExecuteURL.
func (r *reader) executor() *Service {
	v := r.service()
	v.ExecuteURL = r.string()
	return v
}

// partitioned reads a registration that also includes Partitions.
func (r *reader) partitioned() *Service {
	v := r.executor()
	v.Partitions = r.uint32("partitions")
	return v
}

// registered reads a registration that also includes Identity.
func (r *reader) registered() *Service {
	v := r.partitioned()
	v.Identity = r.string()
	if len(v.Identity) > MaxIdentityBytes {
		r.fail("identity too long")
	}
	return v
}

func (r *reader) abort(k kind) AbortCmd {
	c := AbortCmd{
		ID:        r.id(),
		Reason:    reason.Code(r.string()),
		Message:   r.string(),
		Service:   r.string(),
		Refused:   r.bool(),
		Retryable: k == kindAbortRetryable,
	}
	r.field(tagAbortCode, func() { c.Code = r.string() })
	r.field(tagAbortPosition, func() { c.Position = refusal.Position(r.uint32("position")) })
	return c
}

func (r *reader) forget() Forget {
	c := Forget{Count: r.uint32("count"), EndedBeforeMs: r.uint()}
	r.field(tagForgetSagas, func() { c.Sagas = r.uint32("sagas") })
	r.field(tagForgetWatermark, func() { c.WatermarkMs = r.uint() })
	return c
}

// open reads an Open.
func (r *reader) open() *Open {
	return &Open{
		ID:          r.id(),
		Digest:      r.digest(),
		TimeoutMs:   r.uint32("timeout"),
		IdleMs:      r.uint32("idle timeout"),
		RetryOf:     r.id(),
		TraceParent: r.string(),
	}
}

// enlist reads an Enlist; strings and payloads are copied.
func (r *reader) enlist(spread bool, intern func(string) string) *Enlist {
	c := &Enlist{ID: r.id(), Step: r.uint32("step"), Digest: r.digest()}
	if n := r.count(MaxBranches, "branches"); n > 0 {
		c.Branches = make([]EnlistBranch, n)
	}
	for i := range c.Branches {
		c.Branches[i] = EnlistBranch{Service: intern(r.string()), Generation: r.uint(), Isolated: r.bool()}
	}
	if n := r.count(MaxOps, "operations"); n > 0 {
		c.Ops = make([]EnlistOp, n)
	}
	for i := range c.Ops {
		c.Ops[i] = EnlistOp{Branch: r.uint32("branch"), Now: r.bool(), Payload: append([]byte(nil), r.bytes()...)}
		if int(c.Ops[i].Branch) >= len(c.Branches) {
			r.fail("operation of no branch")
			return c
		}
	}
	c.Locks = r.needs()
	if spread {
		c.Foreign = r.parts()
	}
	return c
}

// needs reads a lock set and validates it: sorted keys, known modes, and a lock on each key's service.
func (r *reader) needs() []lock.Need {
	n := r.count(MaxNeeds, "locks")
	if n == 0 {
		return nil
	}
	set := make([]lock.Need, 0, n)
	for range n {
		need := lock.Need{Key: r.string(), Mode: lock.Mode(r.byte())}
		if r.err != nil {
			return nil
		}
		outOfOrder := len(set) > 0 && set[len(set)-1].Key >= need.Key
		if !need.Mode.Valid() || need.Key == "" || outOfOrder {
			r.fail("lock set not folded")
			return nil
		}
		// A service's name sorts before its keys, so the lock on the service must already be in set.
		service := lock.Service(need.Key)
		_, hasService := slices.BinarySearchFunc(set, service, func(n lock.Need, key string) int { return strings.Compare(n.Key, key) })
		if !hasService && service != need.Key {
			r.fail("lock set not folded: a key comes without its service")
			return nil
		}
		set = append(set, need)
	}
	return set
}

// begin reads a Begin. Strings and payloads are copied, since the entry's bytes are valid only during Apply.
func (r *reader) begin(spread bool, intern func(string) string) *Begin {
	c := &Begin{ID: r.id(), Digest: r.digest(), TimeoutMs: r.uint32("timeout"), OnePhase: r.bool(), TraceParent: r.string()}
	n := r.count(MaxBranches, "branches")
	if n == 0 {
		r.fail("begin without branches")
		return c
	}
	c.Branches = make([]BeginBranch, n)
	for i := range c.Branches {
		b := &c.Branches[i]
		b.Service = intern(r.string())
		b.Generation = r.uint()
		b.Isolated = r.bool()
		b.Digest = r.digest()
		ops := r.count(MaxOps, "operations")
		if r.err != nil {
			return c
		}
		b.Ops = make([][]byte, ops)
		for j := range b.Ops {
			b.Ops[j] = append([]byte(nil), r.bytes()...)
		}
	}
	c.Locks = r.needs()
	if spread {
		c.Foreign = r.parts()
	}
	return c
}
