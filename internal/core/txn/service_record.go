package txn

import (
	"bytes"
	"slices"
)

// This file encodes the registrations of services, from LevelActions on. Each newer encoding consists of the previous
// encoding followed by the new fields.

// appendActing appends a registration with its actions.
func appendActing(dst []byte, v *Service) []byte {
	dst = uv(appendRegistered(dst, v), uint64(len(v.Actions)))
	for i := range v.Actions {
		a := &v.Actions[i]
		dst = str(str(str(str(dst, a.Name), a.DoURL), a.UndoURL), a.Credential)
		dst = flag(uv(dst, uint64(a.TimeoutMs)), a.Tombstone)
		dst = appendIndices(dst, a.Refused)
	}
	return dst
}

func (r *reader) acting() *Service {
	v := r.registered()
	for n := r.count(MaxActions, "actions"); n > 0 && r.err == nil; n-- {
		v.Actions = append(v.Actions, ServiceAction{
			Name: r.string(), DoURL: r.string(), UndoURL: r.string(), Credential: r.string(),
			TimeoutMs: r.uint32("timeout"), Tombstone: r.bool(), Refused: r.indices(nil),
		})
	}
	return v
}

// extended reports whether a registration has a field that the log cannot store before it reaches LevelDoubt.
func (v *Service) extended() bool {
	return v.InDoubtURL != "" || slices.ContainsFunc(v.Actions, func(a ServiceAction) bool {
		return a.AnyBody || len(a.Done)+len(a.Undone)+len(a.Retry) > 0
	})
}

func appendExtended(dst []byte, v *Service) []byte {
	dst = str(appendActing(dst, v), v.InDoubtURL)
	for i := range v.Actions {
		a := &v.Actions[i]
		dst = flag(appendIndices(appendIndices(appendIndices(dst, a.Done), a.Undone), a.Retry), a.AnyBody)
	}
	return dst
}

func (r *reader) extended() *Service {
	v := r.acting()
	v.InDoubtURL = r.string()
	for i := range v.Actions {
		a := &v.Actions[i]
		a.Done = r.indices(nil)
		a.Undone = r.indices(nil)
		a.Retry = r.indices(nil)
		a.AnyBody = r.bool()
	}
	return v
}

// needsLevelInstances reports whether a registration has a field that cannot be stored below LevelInstances.
func (v *Service) needsLevelInstances() bool {
	return v.Instance != "" || v.Exclusive || len(v.Operations) > 0 ||
		slices.ContainsFunc(v.Actions, func(a ServiceAction) bool { return a.ValidateURL != "" })
}

// appendInstance appends everything that an instance registers.
func appendInstance(dst []byte, v *Service) []byte {
	return bin(appendUndeclared(dst, v), v.Operations)
}

func (r *reader) instance() *Service {
	v := r.undeclared()
	v.Operations = r.result()
	return v
}

// appendUndeclared is like appendInstance, but omits the declared operations, v.Operations.
func appendUndeclared(dst []byte, v *Service) []byte {
	dst = appendExtended(dst, v)
	for i := range v.Actions {
		dst = str(dst, v.Actions[i].ValidateURL)
	}
	return flag(str(dst, v.Instance), v.Exclusive)
}

func (r *reader) undeclared() *Service {
	v := r.extended()
	for i := range v.Actions {
		v.Actions[i].ValidateURL = r.string()
	}
	v.Instance = r.string()
	v.Exclusive = r.bool()
	return v
}

// AppendServiceState appends a service with its instances and versions, in the snapshot format. Instances with equal
// Operations share one stored copy.
func AppendServiceState(dst []byte, v *Service) []byte {
	declarations := v.Declarations()
	dst = appendList(appendList(dst, declarations, nil), v.Retired, nil)
	dst = uv(uv(uv(dst, v.Version), v.SettledVersion), uint64(len(v.Instances)))
	for _, o := range slices.Concat([]*Service{v}, v.Instances) {
		at := slices.IndexFunc(declarations, func(d []byte) bool { return bytes.Equal(d, o.Operations) })
		dst = uv(uv(appendUndeclared(dst, o), uint64(at)), o.SinceVersion)
	}
	return dst
}

func (r *reader) serviceState() *Service {
	declarations, retired, version, settled := r.list(), r.list(), r.uint(), r.uint()
	read := func() *Service {
		v := r.undeclared()
		if at := r.uint(); at < uint64(len(declarations)) {
			v.Operations = declarations[at]
		} else {
			r.fail("an instance without its declarations")
		}
		v.SinceVersion = r.uint()
		return v
	}
	n := r.count(MaxInstances, "instances")
	v := read()
	v.Version = version
	v.SettledVersion = settled
	v.Retired = retired
	for ; n > 0 && r.err == nil; n-- {
		instance := read()
		if last := len(v.Instances) - 1; last >= 0 && v.Instances[last].Instance >= instance.Instance {
			r.fail("instances that are not sorted")
		}
		v.Instances = append(v.Instances, instance)
	}
	if !hasDeclaration(v.Declarations(), v.Operations) {
		r.fail("a service with declarations that none of its instances has")
	}
	return v
}

// appendURLs appends VoteURL and BatchURL, which the log can store once it has reached LevelOwnBranches.
func appendURLs(dst []byte, v *Service) []byte { return str(str(dst, v.VoteURL), v.BatchURL) }

func (r *reader) urls(v *Service) *Service {
	v.VoteURL, v.BatchURL = r.string(), r.string()
	return v
}

// appendServiceURLs appends the VoteURL and BatchURL of a service and of each of its instances. In a snapshot, they
// follow the output of AppendServiceState.
func appendServiceURLs(dst []byte, v *Service) []byte {
	dst = appendURLs(dst, v)
	for _, instance := range v.Instances {
		dst = appendURLs(dst, instance)
	}
	return dst
}

func (r *reader) serviceWithURLs() *Service {
	v := r.urls(r.serviceState())
	for _, instance := range v.Instances {
		r.urls(instance)
	}
	return v
}
