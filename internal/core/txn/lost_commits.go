package txn

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// A database can lose commits that it has acknowledged, for example in a failover to a lagging standby. Package
// lostcommits finds them by comparing the history with the database's records, and this file stores the results. A
// transaction has at most one prepared branch at a service, so the transaction's id identifies a lost commit.

const (
	// MaxLost limits the length of each service's Verification.Lost, and of its Verification.Resolved.
	MaxLost = 100_000
	// maxLostInAll limits the lost commits that are listed for all services together. Even when that limit is reached,
	// each service may list up to minLost.
	maxLostInAll = 1_000_000
	minLost      = 100

	// NoRun is stored in Verification.Run to keep a service from deleting old records. The service deletes them only
	// while Run identifies the current lifetime of its database server, and NoRun never does.
	NoRun = "none"
)

// Verification is what is known about the commits that one service's database has lost. Its lists are sorted, and are
// never modified in place.
type Verification struct {
	// Run identifies the lifetime of the database server that was last searched for lost commits. Within one server
	// lifetime, the data cannot go back in time. The service may delete old records only during that lifetime, so that a
	// lost commit is not mistaken for a deleted record. If Run is empty, the restriction does not apply.
	Run string

	Lost    []txnid.ID
	More    bool   // Lost was truncated; the lost commits with higher ids are listed once the listed commits are resolved
	SinceMs uint64 // when the first commit in Lost was found to be missing
	Caveat  string // what the search for lost commits could not verify; once set, it is kept while Lost is not empty
	// Unguarded is true if the database may have gone on deleting old records while it lacked a commit in Lost. Its
	// cleanup watermark (the id below which it deletes records) then proves nothing. While Unguarded is false, a
	// watermark above a listed commit proves that the database had the commit after all.
	Unguarded bool
	// Aborted is the subset of Lost that this service's database has, and the other services lack. The client committed
	// locally in this database, but the distributed transaction aborted.
	Aborted []txnid.ID
	// Unknown is the subset of Aborted for which no abort is recorded. Instead, the coordinator was restored from a
	// backup that lacks these transactions.
	Unknown []txnid.ID

	// Resolved lists the lost commits that an operator has resolved. All ids up to ResolvedThrough count as resolved
	// too. A resolved commit is not reported again.
	Resolved        []txnid.ID
	ResolvedThrough txnid.ID
}

// CompareIDs is the order of the lists in a Verification.
func CompareIDs(a, b txnid.ID) int { return bytes.Compare(a[:], b[:]) }

func hasID(sorted []txnid.ID, id txnid.ID) bool {
	_, found := slices.BinarySearchFunc(sorted, id, CompareIDs)
	return found
}

func unionOfIDs(a, b []txnid.ID) []txnid.ID {
	all := slices.Concat(a, b)
	slices.SortFunc(all, CompareIDs)
	return slices.Compact(all)
}

// IsLost reports whether a commit is listed in Lost.
func (v *Verification) IsLost(id txnid.ID) bool { return hasID(v.Lost, id) }

// IsAborted reports whether a commit is listed in Aborted.
func (v *Verification) IsAborted(id txnid.ID) bool { return hasID(v.Aborted, id) }

// IsUnknown reports whether a commit is listed in Unknown.
func (v *Verification) IsUnknown(id txnid.ID) bool { return hasID(v.Unknown, id) }

// IsResolved reports whether an operator has already dealt with a commit.
func (v *Verification) IsResolved(id txnid.ID) bool {
	return !v.ResolvedThrough.Less(id) || hasID(v.Resolved, id)
}

// Compared is the COMPARED record. It carries the result, or a part of the result, of searching a service's database
// for lost commits.
type Compared struct {
	Service     string
	Generation  uint64
	Run, Caveat string
	Lost        []txnid.ID
	Found       []txnid.ID // commits that were listed as lost, but that the database has after all
	Unguarded   bool       // the database may go on deleting old records, even while it is told to stop (see NoRun)
	Aborted     bool       // also add the ids in Lost to Verification.Aborted
	Unknown     bool       // also add the ids in Lost to Verification.Unknown
}

// AppendCompared appends a COMPARED command. A replica rejects the record if the service's generation has changed.
func AppendCompared(dst []byte, c *Compared) []byte {
	start := len(dst)
	dst = uv(str(append(dst, byte(kindCompared)), c.Service), c.Generation)
	dst = flag(str(str(dst, c.Run), truncate(c.Caveat)), c.Unguarded)
	dst = appendIDs(appendIDs(dst, c.Lost), c.Found)
	var fields tail
	if c.Aborted {
		fields = append(fields, field{tagComparedAborted, flag(nil, true)})
	}
	if c.Unknown {
		fields = append(fields, field{tagComparedUnknown, nil})
	}
	return appendTail(dst, start, fields)
}

func (r *reader) compared() *Compared {
	c := &Compared{
		Service: r.string(), Generation: r.uint(), Run: r.string(), Caveat: r.string(), Unguarded: r.bool(),
		Lost: r.lostIDs(), Found: r.lostIDs(),
	}
	r.field(tagComparedAborted, func() { c.Aborted = r.bool() })
	r.field(tagComparedUnknown, func() { c.Unknown = true })
	return c
}

func (s *State) applyCompared(c *Compared) {
	service := s.services[c.Service]
	if service == nil || service.Generation != c.Generation {
		s.emit(Effect{Kind: EffectServiceRejected, Name: c.Service, Reason: reason.UnknownService})
		return
	}
	v := service.Verification
	if len(v.Lost) == 0 || v.Caveat == "" {
		v.Caveat = c.Caveat
	}
	found := slices.SortedFunc(slices.Values(c.Found), CompareIDs)
	v.Lost = slices.DeleteFunc(unionOfIDs(v.Lost, c.Lost), func(id txnid.ID) bool { return v.IsResolved(id) || hasID(found, id) })
	v.More = v.More && len(found) == 0
	if len(c.Lost) > 0 {
		if room := s.roomForLost(service); len(v.Lost) > room {
			v.Lost = slices.Clone(v.Lost[:room])
			v.More = true
		}
	}
	if c.Aborted {
		v.Aborted = unionOfIDs(v.Aborted, c.Lost)
	}
	v.Aborted = slices.DeleteFunc(slices.Clone(v.Aborted), func(id txnid.ID) bool { return !v.IsLost(id) })
	if c.Unknown {
		v.Unknown = unionOfIDs(v.Unknown, c.Lost)
	}
	v.Unknown = slices.DeleteFunc(slices.Clone(v.Unknown), func(id txnid.ID) bool { return !v.IsAborted(id) })
	v.SinceMs = cmp.Or(v.SinceMs, s.NowMs())
	if len(v.Lost) == 0 {
		v.Lost = nil
		v.SinceMs = 0
	}
	v.Run = c.Run
	if v.More && c.Run != "" {
		v.Run = NoRun // stop the cleanup: the database's records are needed to find the lost commits that did not fit
	}
	v.Unguarded = len(v.Lost) > 0 && (v.Unguarded || c.Unguarded || v.Run != NoRun)
	s.storeVerification(service, v)
}

// roomForLost returns how many lost commits a service may list.
func (s *State) roomForLost(service *Service) int {
	free := maxLostInAll
	for _, other := range s.services { // order does not matter: this is a sum
		free -= len(other.Verification.Lost)
	}
	return min(max(len(service.Verification.Lost)+max(free, 0), minLost), MaxLost)
}

// AppendResolveLost appends a RESOLVE_LOST command. count is the number of lost commits that the operator has seen. The
// command is rejected if the service's list is not empty and has a different length. So an operator does not resolve a
// commit that was added after they read the list.
func AppendResolveLost(dst []byte, service string, count uint64) []byte {
	return uv(str(append(dst, byte(kindResolveLost)), service), count)
}

func (s *State) applyResolveLost(name string, count uint64) {
	service := s.services[name]
	if service == nil {
		s.emit(Effect{Kind: EffectServiceRejected, Name: name, Reason: reason.UnknownService})
		return
	}
	old := &service.Verification
	if listed := uint64(len(old.Lost)); listed > 0 && listed != count { // accept an empty list, because the command may be a retry
		s.emit(Effect{Kind: EffectServiceRejected, Name: name, Reason: reason.LostCommitsChanged, Service: service})
		return
	}
	v := Verification{Run: old.Run, Resolved: unionOfIDs(old.Resolved, old.Lost), ResolvedThrough: old.ResolvedThrough}
	if excess := len(v.Resolved) - MaxLost; excess > 0 {
		v.ResolvedThrough = v.Resolved[excess-1]
		v.Resolved = slices.Clone(v.Resolved[excess:])
	}
	s.storeVerification(service, v)
}

func (s *State) storeVerification(old *Service, v Verification) {
	service := *old
	service.Verification = v
	s.services[service.Name] = &service
	s.serviceChanged(service.Name)
	s.emit(Effect{Kind: EffectServiceCompared, Name: service.Name, Service: &service})
}

func appendIDs(dst []byte, ids []txnid.ID) []byte {
	dst = uv(dst, uint64(len(ids)))
	for i := range ids {
		dst = append(dst, ids[i][:]...)
	}
	return dst
}

func (r *reader) lostIDs() (ids []txnid.ID) {
	for n := r.count(MaxLost, "lost commits"); n > 0 && r.err == nil; n-- {
		ids = append(ids, r.id())
	}
	return ids
}

// appendVerification appends a service's Verification, which follows the service from snapshot version 14 on.
func appendVerification(dst []byte, v *Verification) []byte {
	dst = appendIDs(str(dst, v.Run), v.Lost)
	dst = flag(str(uv(flag(dst, v.More), v.SinceMs), v.Caveat), v.Unguarded)
	dst = appendIDs(dst, v.Aborted)
	return append(appendIDs(dst, v.Resolved), v.ResolvedThrough[:]...)
}

func (r *reader) serviceWithVerification() *Service {
	service := r.serviceWithBroker()
	v := Verification{Run: r.string(), Lost: r.lostIDs(), More: r.bool(), SinceMs: r.uint(), Caveat: r.string(), Unguarded: r.bool()}
	v.Aborted = r.lostIDs()
	v.Resolved = r.lostIDs()
	copy(v.ResolvedThrough[:], r.take(len(v.ResolvedThrough)))
	service.Verification = v
	return service
}

func (r *reader) serviceWithUnknown() *Service {
	service := r.serviceWithTraits()
	service.Verification.Unknown = r.lostIDs()
	return service
}
