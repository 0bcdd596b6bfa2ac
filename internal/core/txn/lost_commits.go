package txn

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// This file keeps what package lostcommits has found out about a service's database. A transaction has at most one
// prepared branch at a service, so its id identifies a lost commit.

const (
	// MaxLost limits the lost commits that are listed for one service at a time, and the resolved ones.
	MaxLost = 100_000
	// Once all services together list maxLostInAll, each further service may list minLost.
	maxLostInAll = 1_000_000
	minLost      = 100

	// NoRun is a verified run that matches no server, so the service deletes no records.
	NoRun = "none"
)

// Verification is the state of one service. Its lists are sorted, and are never modified in place.
type Verification struct {
	// Run is the run of the service's server on which it may delete old records. If empty, it may do so on any.
	Run string

	Lost    []txnid.ID
	More    bool   // commits with higher ids are lost too, and are listed once these are resolved
	SinceMs uint64 // when the first of Lost was found
	Caveat  string // what could not be verified then, or else when the server last changed
	// Unguarded means that a server which lacks one of Lost may have raised its watermark above it. Until then, a
	// watermark above a listed commit proves that its server has that commit.
	Unguarded bool
	// Aborted is the subset of Lost in which this service has the commit, and the other services lack it: each transaction
	// aborted despite its local commit here.
	Aborted []txnid.ID
	// Unknown is the subset of Aborted that a restore has cut short, rather than an abort: the coordinator's backup lacks
	// those transactions.
	Unknown []txnid.ID

	// An operator has resolved these, and the ids up to ResolvedThrough. They are not reported again.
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

// IsLost reports whether a commit is listed.
func (v *Verification) IsLost(id txnid.ID) bool { return hasID(v.Lost, id) }

// IsAborted reports whether a commit is listed in Aborted.
func (v *Verification) IsAborted(id txnid.ID) bool { return hasID(v.Aborted, id) }

// IsUnknown reports whether a commit is listed in Unknown.
func (v *Verification) IsUnknown(id txnid.ID) bool { return hasID(v.Unknown, id) }

// IsResolved reports whether an operator has already dealt with a commit.
func (v *Verification) IsResolved(id txnid.ID) bool {
	return !v.ResolvedThrough.Less(id) || hasID(v.Resolved, id)
}

// Compared is the COMPARED record: all or part of the result of a comparison.
type Compared struct {
	Service     string
	Generation  uint64
	Run, Caveat string
	Lost        []txnid.ID
	Found       []txnid.ID // listed as lost, but present after all
	Unguarded   bool       // the server may raise its watermark even under NoRun
	Aborted     bool       // Lost also belongs in Verification.Aborted
	Unknown     bool       // and in Verification.Unknown
}

// AppendCompared appends a COMPARED command.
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
		s.emit(Effect{Kind: EffectServiceRefused, Name: c.Service, Reason: reason.UnknownService})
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
		v.Run = NoRun // only the database knows the rest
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

// AppendResolveLost appends a RESOLVE_LOST command. It is rejected unless the service lists exactly count commits,
// so that an operator does not resolve one that was added after they read the list.
func AppendResolveLost(dst []byte, service string, count uint64) []byte {
	return uv(str(append(dst, byte(kindResolveLost)), service), count)
}

func (s *State) applyResolveLost(name string, count uint64) {
	service := s.services[name]
	if service == nil {
		s.emit(Effect{Kind: EffectServiceRefused, Name: name, Reason: reason.UnknownService})
		return
	}
	old := &service.Verification
	if listed := uint64(len(old.Lost)); listed > 0 && listed != count { // with none listed, this may be a retry
		s.emit(Effect{Kind: EffectServiceRefused, Name: name, Reason: reason.LostCommitsChanged, Service: service})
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

// appendVerification appends what follows each service in a snapshot, from version 14.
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
