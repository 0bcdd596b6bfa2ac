package declare

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Rules are all declarations that apply to a service.
type Rules struct {
	// Current has the distinct declarations of its instances. A request must fit at least one of them.
	Current []*Set
	// Retired are earlier declarations, under which transactions may still be open.
	Retired []*Set
}

// Derived is the result of applying Rules to a request.
type Derived struct {
	// Declared is true if the request is a declared operation or action. Locks are then all that it needs, even
	// if there are none. Otherwise the usual rules apply as well.
	Declared bool
	Locks    []wire.DeclaredLock
	Writes   bool // some version declares that the operation writes
}

var wholeService = wire.DeclaredLock{Key: wire.WholeService}

// Derive returns the locks of a payload. action is empty for an operation that is prepared.
//
// The locks of every version apply, so that any two transactions have one version in common. If a version cannot
// express the request's locks, the whole service is locked instead. That is not needed if the version merely
// lacks the operation, and agrees about all the others.
func (r *Rules) Derive(action string, payload []byte) (Derived, *reason.Error) {
	isAction, all := action != "", r.Current
	if len(r.Retired) > 0 {
		all = slices.Concat(r.Current, r.Retired)
	}
	if !slices.ContainsFunc(all, func(s *Set) bool { return isAction && s.actions[action] != nil || !isAction && len(s.operations) > 0 }) {
		return Derived{}, nil
	}
	members, repeated := Fields(payload)
	name, named := action, true
	if !isAction {
		name, named = members.Op()
	}
	if !named {
		for member := range members { // order does not matter: any match has the same result
			if foldName(member) == opField { // the service may still read it as "op"
				return Derived{Locks: []wire.DeclaredLock{wholeService}}, nil
			}
		}
		return Derived{Locks: impliedLocks(all, members, repeated != nil), Writes: slices.ContainsFunc(all, (*Set).impliesWrite)}, nil
	}
	var out Derived
	var fitting *Set         // the first that the request fits
	var misfit *reason.Error // why it does not fit a current version that declares it
	var uncovered []*Set
	for i, s := range all {
		d, current := s.group(isAction)[name], i < len(r.Current)
		if d == nil {
			uncovered = append(uncovered, s)
			continue
		}
		out.Writes = out.Writes || d.source.Writes
		locks, err := d.appendLocks(out.Locks, members, isAction, allParams)
		if repeated != nil {
			err = fmt.Errorf("the payload %w", repeated)
		}
		switch {
		case err == nil:
			out.Locks, out.Declared = locks, out.Declared || current
			if fitting == nil {
				fitting = s
			}
			continue
		case current && misfit == nil:
			misfit = reason.New(reason.InvalidParameter, "give each of its parameters once: "+d.signature(), "%q: %v", name, err)
		}
		if locks, err := d.appendLocks(out.Locks, members, isAction, lockedParams); err == nil && repeated == nil {
			out.Locks = locks
		} else if !isAction || len(d.templates) > 0 {
			out.Locks = append(out.Locks, wholeService)
		}
	}
	switch {
	case out.Declared:
	case misfit != nil:
		return Derived{}, misfit
	case !isAction && !slices.ContainsFunc(r.Current, func(s *Set) bool { return len(s.operations) == 0 }):
		return Derived{}, reason.New(reason.UnknownOperation, r.operationsHint(), "the service declares no operation %.80s", members[opField])
	}
	if fitting != nil && len(out.Locks) > 0 && slices.ContainsFunc(uncovered, func(s *Set) bool { return !s.within(fitting) }) {
		out.Locks = append(out.Locks, wholeService)
	}
	return out, nil
}

// impliedLocks returns the additional locks of a payload without "op". A version with a single operation may run that
// one, so its locks apply if the payload has its parameters.
func impliedLocks(versions []*Set, members Payload, ambiguous bool) (locks []wire.DeclaredLock) {
	for _, s := range versions {
		for _, d := range s.operations { // order does not matter: only a single one counts
			if len(s.operations) > 1 || len(d.templates) == 0 {
				break
			}
			scope := allParams
			if slices.Contains(d.locked, true) { // the service may have defaults for the others
				scope = lockedParams
			}
			if ambiguous {
				return []wire.DeclaredLock{wholeService}
			}
			if more, err := d.appendLocks(locks, members, false, scope); err == nil {
				locks = more
			}
		}
	}
	return locks
}

// impliesWrite reports whether the set has a single operation, which writes. A payload without "op" may run that one.
func (s *Set) impliesWrite() bool {
	for _, d := range s.operations { // order does not matter: only a single one counts
		return len(s.operations) == 1 && d.source.Writes
	}
	return false
}

// nameOf returns the name of the action or operation of a payload that Derive has accepted, and the payload's members.
func nameOf(action string, payload []byte) (name string, members Payload) {
	members, _ = Fields(payload) // Derive has rejected repeated names
	if action != "" {
		return action, members
	}
	name, _ = members.Op()
	return name, members
}

// Agrees reports whether every version declares a payload's operation or action as s does. A transaction then holds the
// locks that s requires, whenever it began.
func (r *Rules) Agrees(s *Set, action string, payload []byte) bool {
	name, _ := nameOf(action, payload)
	own := s.group(action != "")[name]
	return own != nil && !slices.ContainsFunc(slices.Concat(r.Current, r.Retired), func(o *Set) bool {
		d := o.group(action != "")[name]
		return d == nil || !own.equal(d)
	})
}

// Accepts reports whether an instance with the declarations s can run a payload that Derive has accepted.
func (r *Rules) Accepts(s *Set, action string, payload []byte) bool {
	name, members := nameOf(action, payload)
	if d := s.group(action != "")[name]; d != nil {
		_, err := d.appendLocks(nil, members, action != "", allParams)
		return err == nil
	}
	return action != "" || !slices.ContainsFunc(r.Current, func(o *Set) bool { return o.operations[name] != nil })
}

// Knows reports whether s has every parameter that the payload gives and that any current version declares. It is
// also true if s does not declare the operation or action at all.
func (r *Rules) Knows(s *Set, action string, payload []byte) bool {
	name, members := nameOf(action, payload)
	own := s.group(action != "")[name]
	unknown := func(p param) bool { return members[p.name] != nil && own.source.Params[p.name] == "" }
	return own == nil || !slices.ContainsFunc(r.Current, func(o *Set) bool {
		d := o.group(action != "")[name]
		return d != nil && slices.ContainsFunc(d.params, unknown)
	})
}

// Unchanged returns the sorted names of the operations that have the same declaration in every version that has them.
// Any transaction that uses one has derived its locks from that declaration, because a version without the operation
// rejects it. A version without any operations rejects nothing, so then there are none.
func (r *Rules) Unchanged() (names []string) {
	all := slices.Concat(r.Current, r.Retired)
	if slices.ContainsFunc(all, func(s *Set) bool { return len(s.operations) == 0 }) {
		return nil
	}
	for _, s := range r.Current {
		for name, d := range s.operations { // order does not matter: the names are sorted
			if !slices.ContainsFunc(all, func(o *Set) bool { return o.operations[name] != nil && !d.equal(o.operations[name]) }) {
				names = append(names, name)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// HasLocks reports whether a current version declares locks for the action.
func (r *Rules) HasLocks(action string) bool {
	return slices.ContainsFunc(r.Current, func(s *Set) bool { return s.actions[action] != nil && len(s.actions[action].templates) > 0 })
}

// paramScope selects the parameters that a payload must have.
type paramScope bool

const (
	allParams    paramScope = false
	lockedParams paramScope = true // only those that a lock uses
)

// appendLocks checks a payload's parameters and appends its locks.
func (d *declaration) appendLocks(dst []wire.DeclaredLock, members Payload, isAction bool, scope paramScope) ([]wire.DeclaredLock, error) {
	values := make([][]spellings, len(d.params))
	for i, p := range d.params {
		if scope == lockedParams && !d.locked[i] || p.Omits(members[p.name]) {
			continue
		}
		value, given := members[p.name]
		if !given {
			return nil, fmt.Errorf("parameter %q is missing", p.name)
		}
		elements, err := p.elements(value)
		if err != nil {
			return nil, fmt.Errorf("parameter %q %w", p.name, err)
		}
		for j, element := range elements {
			text, err := p.check(element)
			switch {
			case err != nil:
				return nil, fmt.Errorf("parameter %q %w", p.name, p.inElement(j, err))
			case d.locked[i] && j <= maxKeysOfList: // one more than that shows that the list is too long
				values[i] = append(values[i], p.spell(element, text))
			}
		}
	}
	if len(d.templates) == 0 && !isAction {
		return append(dst, wholeService), nil
	}
	for i := range d.templates {
		dst = d.templates[i].appendLocks(dst, values)
	}
	return dst, nil
}

// signature lists the parameters and their types.
func (d *declaration) signature() string {
	list := make([]string, len(d.params))
	for i, p := range d.params {
		list[i] = p.name + " (" + p.Type.String() + ")"
	}
	return strings.Join(list, ", ")
}

func (r *Rules) operationsHint() string {
	const shown = 20
	var names []string
	for _, s := range r.Current {
		names = slices.AppendSeq(names, maps.Keys(s.operations))
	}
	slices.Sort(names)
	names = slices.Compact(names)
	if len(names) > shown {
		names = append(names[:shown], fmt.Sprintf("and %d more", len(names)-shown))
	}
	return `set "op" to one of: ` + strings.Join(names, ", ")
}
