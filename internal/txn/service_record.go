package txn

import "slices"

// This file encodes registrations with actions. Each encoding extends the one before it.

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

// extended reports whether a registration has a field that needs LevelDoubt.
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
		a.Done, a.Undone, a.Retry, a.AnyBody = r.indices(nil), r.indices(nil), r.indices(nil), r.bool()
	}
	return v
}

// validates reports whether a registration has a field that needs LevelOrder.
func (v *Service) validates() bool {
	return slices.ContainsFunc(v.Actions, func(a ServiceAction) bool { return a.ValidateURL != "" })
}

func appendValidating(dst []byte, v *Service) []byte {
	dst = appendExtended(dst, v)
	for i := range v.Actions {
		dst = str(dst, v.Actions[i].ValidateURL)
	}
	return dst
}

func (r *reader) validating() *Service {
	v := r.extended()
	for i := range v.Actions {
		v.Actions[i].ValidateURL = r.string()
	}
	return v
}
