package console

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// servicePage is the data of the page that shows one service's instances and declared operations.
type servicePage struct {
	wire.Service
	Declared      []declaredRow
	Address, Rate string
	Buttons       []button
}

type declaredRow struct {
	Name     string
	IsAction bool
	Params   map[string]string
	Locks    []lockRow
}

type lockRow struct{ Key, Mode string }

// declaredRows returns the declared operations of a service, and then its actions that declare anything.
func declaredRows(s *wire.Service) (rows []declaredRow) {
	add := func(declared map[string]wire.Declaration, isAction bool) {
		for _, name := range slices.Sorted(maps.Keys(declared)) {
			row := declaredRow{Name: name, IsAction: isAction, Params: declared[name].Params}
			for _, l := range declared[name].Locks {
				row.Locks = append(row.Locks, lockRow{l.Key, l.Mode.Name()})
			}
			rows = append(rows, row)
		}
	}
	all := s.Declarations()
	add(all.Operations, false)
	add(all.Actions, true)
	return rows
}

func readService(ctx context.Context, v *pageRequest) (view, error) {
	s, err := v.api.Service(ctx, v.Query.Get("service"))
	if err != nil {
		return view{}, err
	}
	d := servicePage{Service: s, Declared: declaredRows(&s), Address: addressOf(&s)}
	if rate := s.DeclaredRate(); rate > 0 {
		d.Rate = formatRate(rate)
	}
	d.Buttons = slices.Concat(v.serviceButtons(&s), v.offer("Declare rate…", "rate", "service", s.Name))
	if failing(&s.Health) && s.OpenTransactions+s.Health.Outbox > 0 {
		d.Buttons = append(d.Buttons, v.offer("Settle manually…", "settle", "service", s.Name)...)
	}
	return view{Title: s.Name, Data: d}, nil
}

// serviceButtons returns the actions that both the list of services and a service's page offer.
func (v *pageRequest) serviceButtons(s *wire.Service) (buttons []button) {
	if failing(&s.Health) {
		buttons = v.offer("Retry now", "ask", "service", s.Name)
	}
	if !s.OnlyNamedInstances() && len(originsOf(s)) > 0 {
		buttons = append(buttons, v.offer("Change address…", "address", "service", s.Name)...)
	}
	if s.State == wire.ServiceActive {
		buttons = append(buttons, v.offer("Drain and remove…", "remove", "service", s.Name)...)
	}
	return buttons
}

// Details returns the text of the link to the service's own page.
func (s serviceRow) Details() string {
	var parts []string
	if n := len(s.Instances); n > 0 {
		parts = append(parts, count(n, "instance", "instances"))
	}
	if n := s.CountDeclarations(); n > 0 {
		parts = append(parts, count(n, "operation", "operations"))
	}
	return cmp.Or(strings.Join(parts, ", "), "Details")
}

func instanceLabel(name string) string {
	if name == wire.Nameless {
		return "the nameless instance"
	}
	return "instance " + name
}

// serviceOfInstance is like formService, but also ends the form if its instance is gone, or has registered again since
// the preview. It returns the instance too.
func (v *pageRequest) serviceOfInstance(ctx context.Context) (wire.Service, *wire.Instance, error) {
	s, err := v.formService(ctx)
	if err != nil {
		return s, nil, err
	}
	name := v.Query.Get("instance")
	at := slices.IndexFunc(s.Instances, func(v wire.Instance) bool { return v.Name == name })
	switch {
	case at < 0 && name == wire.Nameless && len(s.Instances) == 0: // a service lists its nameless instance only beside others
		return s, nil, nil
	case at < 0:
		return s, nil, alreadyDone("That instance of %s is no longer registered.", s.Name)
	case !v.pin("updated", strconv.FormatInt(s.Instances[at].Updated.UnixMilli(), 10)):
		return s, nil, &staleFormError{text: "That instance of " + s.Name + " has registered again since you opened the form."}
	}
	return s, &s.Instances[at], nil
}

func previewRemoveInstance(ctx context.Context, v *pageRequest) (view, error) {
	s, instance, err := v.serviceOfInstance(ctx)
	if err != nil {
		return view{}, err
	}
	name, title := v.Query.Get("instance"), "Remove an instance of "+s.Name
	if len(s.Instances) < 2 {
		return nothingToDo(title, "%s has only one instance, which cannot be removed.", s.Name)
	}
	f := &form{Lead: "Stop " + instanceLabel(name) + " first. If it is still running, it may register again.", Button: "Remove instance"}
	f.add(effect{N: 1, Text: "instance gets no more calls."}.listing([]string{instance.Address}, asCode))
	f.add(countedEffect(len(s.Instances)-1, "other instance takes", "other instances take", "over its calls and its prepared branches."))
	return view{Title: title, Data: f}, nil
}

func removeInstance(ctx context.Context, v *pageRequest) (flash, error) {
	if _, _, err := v.serviceOfInstance(ctx); err != nil {
		return flash{}, err
	}
	at := wire.InstanceRef{Service: v.Query.Get("service"), Instance: v.Query.Get("instance")}
	_, err := v.api.RemoveInstance(ctx, at)
	return flash{Text: "You removed " + instanceLabel(at.Instance) + " of " + at.Service + "."}, err
}
