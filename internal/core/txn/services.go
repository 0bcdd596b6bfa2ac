package txn

import "slices"

// CommandServices returns the services at which an encoded BEGIN, OPEN or ENLIST has operations other than
// after-commit actions. The result may contain duplicates.
func CommandServices(command []byte) []string {
	if len(command) == 0 {
		return nil
	}
	var names []string
	same := func(name string) string { return name }
	r := &reader{b: command}
	switch k := r.kind(); k { //nolint:exhaustive // the other kinds have no operations
	case kindBegin, kindBeginSpread:
		c := r.begin(k == kindBeginSpread, same)
		for i := range c.Branches {
			names = append(names, c.Branches[i].Service)
		}
	case kindBeginActions, kindBeginExtended, kindBeginCommuting:
		c := r.beginActions(k, same)
		for i := range c.Branches {
			if a := c.Branches[i].Action; a == nil || a.Kind != Retriable {
				names = append(names, c.Branches[i].Service)
			}
		}
	case kindEnlistActions, kindEnlistExtended, kindEnlistOwn, kindEnlistCommuting:
		c := r.enlistActions(k, same)
		for i := range c.Ops {
			if a := c.Ops[i].Action; a == nil || a.Kind == Undoable {
				names = append(names, c.Branches[c.Ops[i].Branch].Service)
			}
		}
	case kindEnlist, kindEnlistSpread:
		c := r.enlist(k == kindEnlistSpread, same)
		for i := range c.Branches {
			names = append(names, c.Branches[i].Service)
		}
	case kindOpen:
		if c := r.openWithStep(same).Step; c != nil {
			for i := range c.Branches {
				names = append(names, c.Branches[i].Service)
			}
		}
	}
	return names
}

// OutboxUse is the number and size of the after-commit actions that a BEGIN or ENLIST has for one service.
type OutboxUse struct {
	Service        string
	Actions, Bytes int
}

// CommandOutboxUse returns the after-commit actions of an encoded BEGIN or ENLIST, totaled by service.
func CommandOutboxUse(command []byte) (list []OutboxUse) {
	eachAction(command, func(service string, a *Action, payload []byte) {
		if a.Kind != Retriable {
			return
		}
		at := slices.IndexFunc(list, func(m OutboxUse) bool { return m.Service == service })
		if at < 0 {
			at = len(list)
			list = append(list, OutboxUse{Service: service})
		}
		list[at].Actions++
		list[at].Bytes += len(payload) + opBytes
	})
	return list
}

// eachAction calls f with every action of an encoded BEGIN or ENLIST.
func eachAction(command []byte, f func(service string, a *Action, payload []byte)) {
	if len(command) == 0 {
		return
	}
	same := func(name string) string { return name }
	r := &reader{b: command}
	switch k := r.kind(); k { //nolint:exhaustive // the others have no actions
	case kindBeginActions, kindBeginExtended, kindBeginCommuting:
		c := r.beginActions(k, same)
		for i := range c.Branches {
			if b := &c.Branches[i]; b.Action != nil {
				f(b.Service, b.Action, b.Ops[0])
			}
		}
	case kindEnlistActions, kindEnlistExtended, kindEnlistOwn, kindEnlistCommuting:
		c := r.enlistActions(k, same)
		for i := range c.Ops {
			if op := &c.Ops[i]; op.Action != nil {
				f(c.Branches[op.Branch].Service, op.Action, op.Payload)
			}
		}
	}
}

// CommandUndoServices lists the services at which an encoded BEGIN, OPEN or ENLIST has undoable actions
// or a check.
func CommandUndoServices(command []byte) (names []string) {
	r := &reader{b: command}
	if r.kind() == kindOpenChecked {
		return []string{r.openChecked().Check.Service}
	}
	eachAction(command, func(service string, a *Action, _ []byte) {
		if a.Kind == Undoable {
			names = append(names, service)
		}
	})
	return names
}
