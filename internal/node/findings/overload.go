package findings

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/assent-tx/assent/internal/core/flow"
	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// maxOverloads is the number of causes that the finding names.
const maxOverloads = 10

func (s *Snapshot) overload() []Finding {
	total, byReason := 0, map[string]int{}
	for _, v := range s.Vitals {
		for why, n := range v.Rejections {
			if n > 0 {
				total, byReason[why] = total+n, byReason[why]+n
			}
		}
	}
	if total == 0 {
		f := Finding{
			Kind: Overload, Severity: Notice, Cause: "Calls have queued inside a service in the last minute",
			NotAffected: "No request was rejected.", Outlook: "This clears when the load drops.",
		}
		if s.nameQueueing(&f); len(f.Affected) == 0 {
			return nil
		}
		return []Finding{f}
	}
	f := Finding{
		Kind: Overload, Severity: Warning, Cause: count(total, "request") + " hit a limit in the last minute",
		NotAffected: "Rejected requests can be retried.", Outlook: "This clears when the load drops.",
		Remedies: []Remedy{
			{Case: "Work is piling up behind a service or key", Advice: "Address that finding first."},
			{Case: "The load has increased", Advice: "Slow the clients down, or raise the limit named in their errors."},
		},
	}
	for _, why := range slices.Sorted(maps.Keys(byReason)) {
		n := byReason[why]
		f.Affected = append(f.Affected, Affected{Text: fmt.Sprintf("%d %s rejected with %s.", n, plural(n, "was", "were"), why)})
	}
	s.nameOverloads(&f)
	s.nameQueueing(&f)
	return []Finding{f}
}

// nameOverloads adds what is overloaded to the finding, starting with the cause of the most rejections.
func (s *Snapshot) nameOverloads(f *Finding) {
	rejected, remedies := map[string]int{}, map[string]Remedy{}
	for i := range s.Vitals {
		for _, o := range s.Vitals[i].Overloads {
			what, remedy := describeOverload(&o, s.Vitals[i].Name, s.service(o.Service))
			rejected[what] += o.Rejected
			remedies[what] = remedy
		}
	}
	if len(rejected) == 0 {
		return
	}
	causes := slices.SortedFunc(maps.Keys(rejected), func(a, b string) int {
		return cmp.Or(rejected[b]-rejected[a], cmp.Compare(a, b))
	})
	f.Cause = causes[0] + ": " + f.Cause
	if first := remedies[causes[0]]; first == serviceDownRemedy || first == serviceFailingRemedy {
		f.Outlook = "This clears when calls to the service succeed again."
	}
	f.Remedies = nil
	for _, what := range causes[:min(len(causes), maxOverloads)] {
		f.Affected = append(f.Affected, Affected{Text: what + " (" + count(rejected[what], "rejection") + ")."})
		if !slices.Contains(f.Remedies, remedies[what]) {
			f.Remedies = append(f.Remedies, remedies[what])
		}
	}
	if more := len(causes) - maxOverloads; more > 0 {
		f.Affected = append(f.Affected, Affected{Text: "The other rejections have " + count(more, "further cause") + "."})
	}
}

// nameQueueing adds the services whose max_in_flight lets calls queue inside them.
func (s *Snapshot) nameQueueing(f *Finding) {
	named := 0
	for i := range s.Services {
		name, limit := s.Services[i].Name, 0
		for j := range s.Vitals {
			limit = max(limit, s.Vitals[j].Queueing[name])
		}
		if limit == 0 || limit >= s.Services[i].MaxInFlight || named == maxOverloads {
			continue
		}
		named++
		f.Affected = append(f.Affected, Affected{Text: fmt.Sprintf(
			"Calls queued inside %s: more at once did not raise its throughput. A max_in_flight of %d would have prevented that.", name, limit)})
	}
	if named > 0 {
		f.Remedies = append(f.Remedies, Remedy{
			Case: "Calls queue inside a service", Advice: "Register it with that max_in_flight, or give it more workers.",
		})
	}
}

var (
	serviceDownRemedy    = Remedy{Case: "A service is down", Advice: "Start or repair it. Less load would not help."}
	serviceFailingRemedy = Remedy{Case: "Calls to a service keep failing", Advice: "Address that service's finding. Less load would not help."}
)

// describeOverload returns the cause of some rejections, and its remedy. v is the service that they name.
func describeOverload(o *wire.Overload, node string, v *wire.Service) (what string, remedy Remedy) {
	cause := flow.Cause(o.Cause)
	atService := cause == flow.CauseServiceDown || cause == flow.CauseService || cause == flow.CauseBacklog
	share := v.Health.Recent.RateLimitedShare()
	// A few 429s do not explain the overload of a service with a declared rate.
	limited := share >= rateLimitedWarning || v.DeclaredRate() == 0 && (share > 0 || v.Health.Cause == failure.RateLimited)
	if atService && limited {
		return o.Service + " responds with " + v.RateLimitStatus(), rateRemedy(v)
	}
	switch cause {
	case flow.CauseServiceDown:
		if v.Health.Cause == failure.NoResponse {
			return o.Service + " is down", serviceDownRemedy
		}
		return "Calls to " + o.Service + " keep failing", serviceFailingRemedy
	case flow.CauseBacklog:
		return o.Service + " has too much unfinished work", Remedy{
			Case: "A service is behind", Advice: "Address its other findings first, or raise the limit named in the clients' errors.",
		}
	case flow.CauseDisk:
		return "The disk of node " + node + " is nearly full", Remedy{
			Case: "A disk is nearly full", Advice: "Free up space, or lower --min-free-space.",
		}
	case flow.CauseRequests:
		return "Too many requests are waiting at node " + node, Remedy{
			Case: "Too many requests are waiting", Advice: "Slow the clients down, or raise the limit named in their errors.",
		}
	case flow.CauseService:
		if rate := v.DeclaredRate(); rate > 0 {
			return o.Service + " gets more work than its declared rate of " + formatRate(rate), Remedy{
				Case:    "A service's declared rate is the limit",
				Advice:  "Send less, or give work that can wait a longer timeout. Raise the rate only if its provider allows more.",
				Command: "assent service put " + o.Service + " --calls-per-second N",
				Action:  SetRate, Target: o.Service,
			}
		}
		return o.Service + " is overloaded", Remedy{
			Case:   "A service is overloaded",
			Advice: "Add capacity, or raise its max_in_flight if it has some to spare. Give work that can wait a timeout of more than a minute.",
		}
	case flow.CauseKey:
		return "A key of " + o.Service + " is overloaded", Remedy{
			Case: "A key is overloaded", Advice: "Find it, and then use narrower keys or reservations.", Command: "assent locks --waited",
			Filter: Filter{List: Waits, Service: o.Service},
		}
	case flow.CauseNode:
		return "Node " + node + " is overloaded", Remedy{
			Case: "A node is overloaded",
			Advice: "Give it more CPU time or a faster disk, or spread more shards over more nodes. " +
				"To split a single shard, use assent cluster grow.",
		}
	case flow.CauseMemory:
		what = "A node's memory budget is used up"
		if o.Service != "" {
			what = "The backlog of " + o.Service + " holds too much memory"
		}
		return what, Remedy{Case: "Memory is low", Advice: "Repair the services with a backlog, or give the nodes more memory."}
	case flow.CauseShare, flow.CauseOpen:
		what = "Too many transactions"
		if o.Identity != "" {
			what += " of identity " + strconv.Quote(o.Identity)
		}
		if o.Service != "" {
			what += " at " + o.Service
		}
		return what + " are open", Remedy{
			Case: "Too many transactions are open", Advice: "Slow those clients down, or raise --max-open-transactions.",
		}
	}
	return "Work is piling up at " + cmp.Or(o.Service, "node "+node), Remedy{
		Case:   "Work is piling up",
		Advice: "Address the other findings first, or raise the limit named in the clients' errors.",
	}
}
