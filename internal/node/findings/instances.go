package findings

import (
	"fmt"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

const (
	// instanceFailureAge is longer than a restart, and than the time in which a dead instance expires.
	instanceFailureAge = 3 * time.Minute
	// pendingAge is the longest timeout of an ordinary one-shot transaction.
	pendingAge = wire.MaxTimeout
)

// instanceFindings reports problems of single instances, and of the declarations that instances register.
func (s *Snapshot) instanceFindings() (all []Finding) {
	if s.Cluster.Held { // no service is called, and no version takes effect
		return nil
	}
	for i := range s.Services {
		v := &s.Services[i]
		all = append(all, slices.Concat(s.instancesFailing(v), s.operationsPending(v), s.agentAlone(v))...)
	}
	return all
}

// reportedAfter returns how long an instance must have been failing. A dead one gets the time to expire, unless its
// service needs it. One that responds or accepts connections is alive, and may never expire.
func reportedAfter(h *wire.InstanceHealth, needed bool) time.Duration {
	cause := wire.CauseOf(h.LastCause, h.LastError)
	if cause == failure.Unavailable || h.Confirmed && (needed || cause == failure.Slow || cause == failure.SignatureRefused) {
		return restartGrace
	}
	return instanceFailureAge
}

// workingInstances returns the instances that probes have not found to be failing.
func workingInstances(v *wire.Service) []wire.Instance {
	return slices.DeleteFunc(slices.Clone(v.Instances), func(in wire.Instance) bool { return in.Health.Confirmed })
}

// lacksInstances reports whether probes have found that a service has no working instance, or only one of the agents
// that several nodes have run.
func (s *Snapshot) lacksInstances(v *wire.Service) bool {
	working := workingInstances(v)
	if len(working) != 1 || !s.allAgentsStarted(v.Name) {
		return len(working) == 0
	}
	running, missing := s.agentNodes(v.Name)
	return len(running) > 0 && len(running)+len(missing) > 1
}

// mayBeScaledToZero reports whether all instances of an idle service have stopped, and none is known to be an agent.
// The last instance cannot remove its registration, so this is also how a deliberate stop looks.
func (s *Snapshot) mayBeScaledToZero(v *wire.Service) bool {
	running, missing := s.agentNodes(v.Name)
	isCheck := func(a wire.Action) bool { return localcommit.IsCheck(a.Name) }
	isAlive := func(in wire.Instance) bool {
		return !in.Health.Confirmed || wire.CauseOf(in.Health.LastCause, in.Health.LastError).Public() != ""
	}
	agent := len(running)+len(missing) > 0 || slices.ContainsFunc(v.Actions, isCheck)
	idle := !failingCalls(&v.Health) && v.OpenTransactions+v.Health.InDoubt+v.Health.Outbox == 0
	return idle && !agent && !slices.ContainsFunc(v.Instances, isAlive)
}

func (s *Snapshot) instancesFailing(v *wire.Service) []Finding {
	confirmed := slices.ContainsFunc(v.Instances, func(in wire.Instance) bool { return in.Health.Confirmed })
	// The whole service has its own finding. Without pending work that is only a notice, since the failures may be over.
	if failingCalls(&v.Health) && (!confirmed || v.OpenTransactions+v.Health.InDoubt+v.Health.Outbox > 0) {
		return nil
	}
	needed := confirmed && s.lacksInstances(v)
	var names []string
	var first *wire.Instance // the one that has failed for longest
	for i := range v.Instances {
		instance := &v.Instances[i]
		if since := instance.Health.FailingSince; !since.IsZero() && s.At.Sub(since) >= reportedAfter(&instance.Health, needed) {
			names = append(names, instance.Name)
			if first == nil || since.Before(first.Health.FailingSince) {
				first = instance
			}
		}
	}
	if first == nil {
		return nil
	}
	n := len(names)
	f := Finding{
		Kind: InstanceFailing, Severity: Warning, Subject: v.Name, Since: first.Health.FailingSince, LastError: first.Health.LastError,
		Cause: fmt.Sprintf("%d of %s of %s %s been failing for %s",
			n, count(len(v.Instances), "instance"), v.Name, plural(n, "has", "have"), s.age(first.Health.FailingSince)),
		Affected: []Affected{{Text: "Calls to " + plural(n, "instance ", "instances ") + joinNames(names) + " fail."}},
		Outlook:  "An instance stays registered while it renews, or if it is the nameless one or the last.",
		Remedies: []Remedy{
			{
				Case:    "It is running",
				Advice:  "Check its log, and that the nodes can reach the address that it registers.",
				Command: "assent service get " + v.Name,
			},
			goneInstanceRemedy(v, first),
		},
	}
	cause := wire.CauseOf(first.Health.LastCause, f.LastError)
	if cause == failure.Unavailable {
		f.Outlook = "This clears when a call or a probe of the instance succeeds."
		f.Remedies[0] = Remedy{
			Case:    "It cannot use its server",
			Advice:  "Fix the cause that the last error names.",
			Command: "assent service get " + v.Name,
		}
	}
	if needed && mayHaveAgent(v) && cause.Public() == "" {
		f.Remedies = slices.Insert(f.Remedies, 1, restartWithConfig)
	}
	if cause == failure.OutcomeRequired || cause == failure.BodyUndescribed || wire.ParseServerProblem(f.LastError) != 0 {
		f.Remedies = append(remediesFor(v, cause, f.LastError), f.Remedies...)
	}
	if s.mayBeScaledToZero(v) {
		f.Severity, f.Outlook = Notice, "This is expected if the service was scaled to zero. No transaction is waiting for it."
	}
	if n < len(v.Instances) {
		f.NotAffected = "Calls go to the other instances."
	}
	return []Finding{f}
}

// oldInstanceRemedies explains why the last error of a service with several instances may name an unexpected address.
func oldInstanceRemedies(v *wire.Service) []Remedy {
	if len(v.Instances) < 2 {
		return nil
	}
	var names []string
	for i := range v.Instances {
		names = append(names, v.Instances[i].Name)
	}
	return []Remedy{{
		Case: "The last error names an old address",
		Advice: "Check the other instances too: calls go to " + joinNames(names) + ". " +
			"An instance that has stopped may stay registered for a while.",
		Command: "assent service get " + v.Name,
	}}
}

// goneInstanceRemedy advises removing an instance only if the coordinator would accept that.
func goneInstanceRemedy(v *wire.Service, instance *wire.Instance) Remedy {
	w := Remedy{Case: "It is permanently gone", Action: ShowService, Target: v.Name}
	switch {
	case len(v.Instances) == 1:
		w.Advice, w.Command = "Start another instance. If the service is no longer needed, delete it.", "assent service delete "+v.Name
	case instance.Irreplaceable && v.OpenTransactions+v.Health.Outbox > 0:
		w.Advice = "Open transactions may need a URL that no other instance has. " +
			"Start an instance with the same URLs and actions, or end those transactions. Then remove it."
		w.Command = "assent txn list --service " + v.Name + " --oldest-first"
	default:
		w.Advice, w.Command = "Remove it.", "assent service remove-instance "+v.Name+" "+instance.Name
	}
	return w
}

func (s *Snapshot) operationsPending(v *wire.Service) []Finding {
	if !v.OperationsPending {
		return nil
	}
	changed := v.Updated // a version has no time of its own, so use that of the latest registration
	for _, instance := range v.Instances {
		if instance.Updated.After(changed) {
			changed = instance.Updated
		}
	}
	if s.At.Sub(changed) < pendingAge {
		return nil
	}
	return []Finding{{
		Kind: OperationsPending, Severity: Warning, Subject: v.Name,
		Cause: fmt.Sprintf("Version %d of the operations of %s has not taken full effect", v.OperationsVersion, v.Name),
		Affected: []Affected{
			{Text: "Transactions also take the locks of earlier versions, so they conflict more often."},
			{Text: "Further changes may be rejected with OPERATIONS_PENDING."},
		},
		NotAffected: "Isolation is preserved.",
		Outlook:     "This clears when every shard knows the version, and the transactions that began under earlier ones have ended.",
		Remedies: []Remedy{
			{
				Case:    "An old transaction is still open",
				Advice:  "Let it end, or roll it back.",
				Command: "assent txn list --service " + v.Name + " --oldest-first",
				Action:  ShowService,
				Target:  v.Name,
			},
			{Case: "A shard has no leader", Advice: "Bring its nodes back.", Command: "assent cluster status", Action: ShowCluster},
		},
	}}
}
