package console

import "fmt"

// button leads to a form, or performs an action that has none.
type button struct {
	Label, To string
	AtOnce    bool // it acts immediately
}

// offer returns the button for an action, or nothing if the viewer may not perform it. pairs are as for Form. If they
// begin with a service, the viewer needs the role for that service.
func (v *pageRequest) offer(label, name string, pairs ...any) []button {
	var services []string
	if len(pairs) > 1 && pairs[0] == "service" {
		services = []string{fmt.Sprint(pairs[1])}
	}
	p := v.pages[name]
	if !v.May(p.method, services...) {
		return nil
	}
	return []button{{Label: label, To: v.Form(name, pairs...), AtOnce: p.read == nil}}
}
