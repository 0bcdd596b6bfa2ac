package txn

import "slices"

// Response rules say which responses of an instance count as a success or a refusal. They consist of Service.RequireOutcome,
// and each action's DoneBodies, RefusedBodies and UndoneBodies. This package only stores the rules; the transport that calls
// the service interprets them. Apply does not depend on the rules, so they can change while transactions are open.

func (a *ServiceAction) bodies() [3]*[]string {
	return [...]*[]string{&a.DoneBodies, &a.RefusedBodies, &a.UndoneBodies}
}

// responseRules returns the rules as tagged fields of a PUT_SERVICE.
func (v *Service) responseRules() (fields tail) {
	if v.RequireOutcome {
		fields = append(fields, field{tagServiceRequireOutcome, nil})
	}
	if slices.ContainsFunc(v.Actions, func(a ServiceAction) bool { return len(a.DoneBodies)+len(a.RefusedBodies)+len(a.UndoneBodies) > 0 }) {
		fields = append(fields, field{tagServiceActionBodies, appendActionBodies(nil, v)})
	}
	return fields
}

func (r *reader) responseRules(v *Service) {
	r.field(tagServiceRequireOutcome, func() { v.RequireOutcome = true })
	r.field(tagServiceActionBodies, func() { r.actionBodies(v) })
}

// appendActionBodies appends the DoneBodies, RefusedBodies and UndoneBodies of each action, in the order of v.Actions.
func appendActionBodies(dst []byte, v *Service) []byte {
	for i := range v.Actions {
		for _, list := range v.Actions[i].bodies() {
			dst = uv(dst, uint64(len(*list)))
			for _, description := range *list {
				dst = str(dst, description)
			}
		}
	}
	return dst
}

func (r *reader) actionBodies(v *Service) {
	for i := range v.Actions {
		for _, list := range v.Actions[i].bodies() {
			for n := r.length("descriptions of bodies"); n > 0 && r.err == nil; n-- {
				*list = append(*list, r.string())
			}
		}
	}
}

// appendResponseRules appends the response rules of a service and its instances. In snapshot version 17, they are
// the last part of a service's encoding.
func appendResponseRules(dst []byte, v *Service) []byte {
	for _, o := range slices.Concat([]*Service{v}, v.Instances) {
		dst = appendActionBodies(flag(dst, o.RequireOutcome), o)
	}
	return dst
}

func (r *reader) serviceWithResponseRules() *Service {
	v := r.serviceWithUnknown()
	for _, o := range slices.Concat([]*Service{v}, v.Instances) {
		o.RequireOutcome = r.bool()
		r.actionBodies(o)
	}
	return v
}
