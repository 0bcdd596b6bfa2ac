package txn

import "slices"

// MaxNameBytes bounds the name of an identity.
const MaxNameBytes = 256

// AppendOwned appends who begins a transaction. Its BEGIN or OPEN must be appended next: the two are
// one record, so the transaction is never without its owner. Package shard keeps others out.
func AppendOwned(dst []byte, owner string) []byte { return str(append(dst, byte(kindOwned)), owner) }

// owned reads up to the body of the record within.
func (r *reader) owned() (owner string, within kind) {
	return r.name(), r.within(kindBegin, kindBeginSpread, kindBeginActions, kindOpen, kindOpenChecked)
}

func (r *reader) name() string { return string(r.take(r.count(MaxNameBytes, "bytes of a name"))) }

// within reads the kind of a record that another one encloses.
func (r *reader) within(allowed ...kind) kind {
	k := kind(r.byte())
	if r.err != nil || !slices.Contains(allowed, k) {
		r.fail("a record that cannot be within this one")
		return 0
	}
	return k
}

func (s *State) applyOwned(term uint64, r *reader) {
	owner, k := r.owned()
	first := len(*s.effects)
	s.applyOne(k, term, r)
	for _, e := range (*s.effects)[first:] {
		if e.Kind == EffectBegan { // a repetition leaves the owner that there is
			e.Txn.Owner = owner
		}
	}
}
