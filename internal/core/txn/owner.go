package txn

import "slices"

// MaxNameBytes limits the length of a caller's name, such as Txn.Owner.
const MaxNameBytes = 256

// AppendOwned appends an OWNED wrapper, which names the authenticated client that begins a transaction. The caller must
// append the BEGIN or OPEN next. The wrapper and the wrapped command form one record, so the transaction never exists
// without its owner. Package shard enforces ownership.
func AppendOwned(dst []byte, owner string) []byte { return str(append(dst, byte(kindOwned)), owner) }

// ownedKinds are the records that OWNED and KEYED can wrap.
var ownedKinds = []kind{
	kindBegin, kindBeginSpread, kindBeginActions, kindBeginExtended,
	kindBeginCommuting, kindOpen, kindOpenChecked, kindLabeled,
}

// owned reads an OWNED wrapper and the kind of the wrapped record. It leaves the wrapped record's body unread.
func (r *reader) owned() (owner string, within kind) {
	return r.name(), r.within(ownedKinds...)
}

func (r *reader) name() string { return string(r.take(r.count(MaxNameBytes, "bytes of a name"))) }

// within reads the kind of a wrapped record, which must be one of those allowed.
func (r *reader) within(allowed ...kind) kind {
	k := r.kind()
	if r.err != nil || !slices.Contains(allowed, k) {
		r.fail("a record that cannot be within this one")
		return 0
	}
	return k
}

func (s *State) applyOwned(term uint64, r *reader) {
	owner, k := r.owned()
	if t := s.applyWrapped(k, term, r); t != nil {
		t.Owner = owner
	}
}

// applyWrapped applies a wrapped BEGIN or OPEN. It returns the new transaction, or nil if the record was a
// duplicate or was rejected.
func (s *State) applyWrapped(k kind, term uint64, r *reader) *Txn {
	first := len(*s.effects)
	if r.err == nil && s.known(k, r) {
		s.applyOne(k, term, r)
	}
	for _, e := range (*s.effects)[first:] {
		if e.Kind == EffectBegan {
			return e.Txn
		}
	}
	return nil
}
