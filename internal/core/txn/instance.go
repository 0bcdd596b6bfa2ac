package txn

import (
	"bytes"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/reason"
)

// A service may run as several instances that share its data. Each has its own registration, with its own
// URLs and declared operations. The settings that transactions depend on belong to the service, and come from
// the latest registration of any instance. A registration without a name is the nameless instance.

// MaxInstances limits the instances of one service.
const MaxInstances = 128

// EachInstance returns the registrations of the service's instances, sorted by name. The caller must not modify
// them.
func (v *Service) EachInstance() []*Service {
	if len(v.Instances) > 0 {
		return v.Instances
	}
	return []*Service{v}
}

// FindInstance returns the registration of an instance, or nil.
func (v *Service) FindInstance(name string) *Service {
	list := v.EachInstance()
	if i, found := slices.BinarySearchFunc(list, name, byInstance); found {
		return list[i]
	}
	return nil
}

func byInstance(v *Service, name string) int { return strings.Compare(v.Instance, name) }

// Renews reports whether a registration repeats that of a named instance, so that recording it would change
// nothing.
func (v *Service) Renews(put *Service) bool {
	known := v.FindInstance(put.Instance)
	if put.Instance == "" || known == nil || v.AwaitsBroker {
		return false
	}
	return bytes.Equal(AppendPutService(nil, known.asRegistered()), AppendPutService(nil, put.asRegistered()))
}

// asRegistered returns a copy without the fields that Apply sets.
func (v *Service) asRegistered() *Service {
	c := *v
	c.Generation = 0
	c.RegisteredMs, c.UpdatedMs = 0, 0
	c.Draining, c.AwaitsBroker = false, false
	c.SinceVersion, c.Version, c.SettledVersion = 0, 0, 0
	c.Instances, c.Retired = nil, nil
	c.Verification = Verification{}
	return &c
}

// sameAddress reports whether two registrations are reached at the same URL.
func (v *Service) sameAddress(o *Service) bool {
	if v.CommitURL != "" || o.CommitURL != "" {
		return v.CommitURL == o.CommitURL
	}
	return slices.ContainsFunc(v.Actions, func(a ServiceAction) bool {
		other := o.Action(a.Name)
		return other != nil && other.DoURL == a.DoURL
	})
}

// sameGeneration reports whether two registrations agree on the settings that transaction records depend on.
func (v *Service) sameGeneration(o *Service) bool {
	return v.Isolated == o.Isolated && v.Capabilities == o.Capabilities && max(v.Partitions, 1) == max(o.Partitions, 1)
}

// instancesWith returns the instances that the service has after a registration. A registration replaces the instance
// of the same name, and any other instance at its address. A registration that starts a new generation replaces all
// instances, since the others may lack the capabilities that calls now rely on. The first registration of a new broker
// also replaces all. v may be nil.
func (v *Service) instancesWith(instance *Service) []*Service {
	list := []*Service{instance}
	if v == nil || !v.sameGeneration(instance) || v.replacedBy(instance) {
		return list
	}
	for _, other := range v.EachInstance() {
		if other.Instance != instance.Instance && !other.sameAddress(instance) {
			if other == v { // it was the only instance, and so had no entry of its own
				other = v.asRegistered()
				other.RegisteredMs = v.RegisteredMs
				other.UpdatedMs = v.UpdatedMs
				other.SinceVersion = v.SinceVersion
			}
			list = append(list, other)
		}
	}
	slices.SortFunc(list, func(a, b *Service) int { return byInstance(a, b.Instance) })
	return list
}

func (v *Service) instancesWithout(instance string) []*Service {
	return slices.DeleteFunc(slices.Clone(v.Instances), func(o *Service) bool { return o.Instance == instance })
}

// addInstance completes the new registration v of a service with the instances of the old one, which may be nil.
// instance is v as it was registered.
func (v *Service) addInstance(old, instance *Service) reason.Code {
	list := old.instancesWith(instance)
	if len(list) > MaxInstances {
		return reason.TooManyInstances
	}
	v.setInstances(list)
	return v.advanceVersion(old, instance)
}

// setInstances stores the instances, and derives the service's own endpoints from them. The service gets the endpoints
// of the nameless instance, because earlier clients know no other. Without a nameless instance, it gets those of the
// instance that was updated last. The service has every action that any instance has.
func (v *Service) setInstances(list []*Service) {
	primary := list[0]
	for _, instance := range list {
		if primary.Instance != "" && instance.UpdatedMs > primary.UpdatedMs {
			primary = instance
		}
	}
	v.PrepareURL = primary.PrepareURL
	v.CommitURL = primary.CommitURL
	v.RollbackURL = primary.RollbackURL
	v.StatusURL = primary.StatusURL
	v.ExecuteURL = primary.ExecuteURL
	v.InDoubtURL = primary.InDoubtURL
	v.Operations = primary.Operations
	v.Actions = primary.Actions
	v.VoteURL = primary.VoteURL
	v.BatchURL = primary.BatchURL
	v.Zone = primary.Zone
	v.RequireOutcome = primary.RequireOutcome
	v.OwnWatermark = !slices.ContainsFunc(list, func(o *Service) bool { return !o.OwnWatermark })
	v.Instance = ""
	v.Instances = list
	if len(list) == 1 && primary.Instance == "" {
		v.Instances = nil
		v.SinceVersion = primary.SinceVersion
		return
	}
	v.Actions = slices.Clone(v.Actions)
	v.SinceVersion = 0
	for _, instance := range list {
		for _, a := range instance.Actions {
			if known := v.Action(a.Name); known != nil {
				known.Tombstone = known.Tombstone && a.Tombstone // a late do may reach any instance
			} else if len(v.Actions) < MaxActions {
				v.Actions = append(v.Actions, a)
			}
		}
	}
	slices.SortFunc(v.Actions, func(a, b ServiceAction) int { return strings.Compare(a.Name, b.Name) })
}

// AppendRemoveInstance appends a REMOVE_INSTANCE command.
func AppendRemoveInstance(dst []byte, service, instance string) []byte {
	return str(str(append(dst, byte(kindRemoveInstance)), service), instance)
}

// applyRemoveInstance removes an instance, unless it is the last: open transactions need somewhere to go.
func (s *State) applyRemoveInstance(name, instance string) {
	old := s.services[name]
	switch {
	case old == nil || old.FindInstance(instance) == nil:
		s.emit(Effect{Kind: EffectServiceRefused, Name: name, Reason: reason.NotFound})
	case len(old.EachInstance()) == 1:
		s.emit(Effect{Kind: EffectServiceRefused, Name: name, Reason: reason.LastInstance})
	default:
		v := *old
		v.setInstances(old.instancesWithout(instance))
		v.advanceVersion(old, nil) // it can only fail for new declarations
		s.retireUndeclared(&v, old)
		s.storeService(&v)
		s.emit(Effect{Kind: EffectInstanceRemoved, Name: name, Service: &v})
	}
}
