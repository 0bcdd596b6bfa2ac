package txn

import (
	"cmp"
	"slices"
)

// A service has a feature, such as own branches or the undo of an action, if any of its instances has the URL for
// it. Calls that need the URL go only to those instances. The results of this file are derived, and never stored.

// Offered returns the service with the optional URLs that any of its instances has. It shows what the service can do,
// but not where: the URLs may belong to different instances.
func (v *Service) Offered() *Service {
	if len(v.Instances) < 2 {
		return v
	}
	all := *v
	all.Actions = slices.Clone(v.Actions)
	for _, o := range v.Instances {
		all.PrepareURL = cmp.Or(all.PrepareURL, o.PrepareURL)
		all.CommitURL = cmp.Or(all.CommitURL, o.CommitURL)
		all.RollbackURL = cmp.Or(all.RollbackURL, o.RollbackURL)
		all.StatusURL = cmp.Or(all.StatusURL, o.StatusURL)
		all.ExecuteURL = cmp.Or(all.ExecuteURL, o.ExecuteURL)
		all.InDoubtURL = cmp.Or(all.InDoubtURL, o.InDoubtURL)
		all.VoteURL = cmp.Or(all.VoteURL, o.VoteURL)
		for i := range o.Actions {
			if a := all.Action(o.Actions[i].Name); a != nil {
				a.UndoURL = cmp.Or(a.UndoURL, o.Actions[i].UndoURL)
				a.ValidateURL = cmp.Or(a.ValidateURL, o.Actions[i].ValidateURL)
			}
		}
	}
	return &all
}

// OfferedWith returns what the service would offer after a registration.
func (v *Service) OfferedWith(put *Service) *Service {
	return v.offeredBy(v.instancesWith(put))
}

// OfferedWithout returns what the service would offer without an instance. The last instance cannot be removed, so
// it changes nothing.
func (v *Service) OfferedWithout(instance string) *Service {
	if len(v.Instances) < 2 {
		return v
	}
	return v.offeredBy(v.instancesWithout(instance))
}

// Irreplaceable reports whether only this instance can prepare, run some action or undo one.
func (v *Service) Irreplaceable(instance string) bool {
	own := v.FindInstance(instance)
	others := v.instancesWithout(instance)
	if own == nil {
		return false
	}
	if own.PrepareURL != "" && !slices.ContainsFunc(others, func(o *Service) bool { return o.PrepareURL != "" }) {
		return true
	}
	return slices.ContainsFunc(own.Actions, func(a ServiceAction) bool {
		return !slices.ContainsFunc(others, func(o *Service) bool {
			same := o.Action(a.Name)
			return same != nil && (a.UndoURL == "" || same.UndoURL != "")
		})
	})
}

func (v *Service) offeredBy(instances []*Service) *Service {
	next := *v
	next.setInstances(instances)
	return next.Offered()
}
