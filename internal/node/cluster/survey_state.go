package cluster

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/node/rm/reach"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// These limits keep the traffic of a survey independent of the number of services.
const (
	surveyTicks   = 5 // the pause between rounds, in units of Config.ProbeEvery
	passRounds    = 6 // the least number of rounds from one pass over the registry to the next
	newPerRound   = 8 // targets that a round takes from the pass
	maxPerMember  = 4 // failing targets that are followed for one member, so that one member cannot hide another
	maxRetries    = 3 // within one pass, of a target without a listing
	maxFollowed   = 32
	maxSurveyed   = maxFollowed + newPerRound
	afterLastName = "\xff" // sorts after the name of every service
)

// endpoints is a node's copy of the registry. It is implemented and documented by driver.Driver.
type endpoints interface {
	Endpoint(service string) *rm.Endpoint
	Endpoints(after string) iter.Seq2[string, *rm.Endpoint]
}

// survey chooses the targets of each round, and draws the conclusions. It does no I/O.
type survey struct {
	registry endpoints

	settings   map[string]string // by member, its latest settings and signing keys
	comparable bool              // several members have responded in the latest round
	differ     bool              // their settings were not all the same
	changed    bool              // a member's settings are new, so a pass must begin

	rounds  int
	began   int                 // the round in which the current pass began
	after   string              // the last service that the pass has taken
	pending []wire.Target       // that it has taken, but not tried
	retries map[wire.Target]int // of the targets in pending
	// postponed has the targets whose retries were all inconclusive. Each later pass tries them once.
	postponed []wire.Target
	// The passes with the current settings have covered every registration up to the version tried. The current pass
	// covers those up to trying.
	tried, trying uint64

	failures map[memberTarget]failure
}

type memberTarget struct {
	member string
	wire.Target
}

// failure is a target that one member has failed to call while another has succeeded.
type failure struct {
	suspicion
	trial reach.Trial
}

func newSurvey(registry endpoints) *survey {
	return &survey{registry: registry, settings: map[string]string{}, retries: map[wire.Target]int{}, failures: map[memberTarget]failure{}}
}

// pauseTicks returns the pause before the next round, which is short while a conclusion is near.
func (s *survey) pauseTicks() int {
	unconfirmed := func(f failure) bool { return !f.confirmed }
	if s.rounds == 0 || s.comparable && (s.changed || slices.ContainsFunc(slices.Collect(maps.Values(s.failures)), unconfirmed)) {
		return 1
	}
	return surveyTicks
}

// nextTargets returns at most maxSurveyed targets: those that have failed, and the next few of the pass.
func (s *survey) nextTargets() (targets []wire.Target) {
	if !s.comparable {
		return nil
	}
	for at, f := range s.failures { // order does not matter: targets are tried concurrently
		if due := !f.confirmed || s.changed || s.rounds%passRounds == 0; due && !slices.Contains(targets, at.Target) {
			targets = append(targets, at.Target)
		}
	}
	if s.changed || s.after == afterLastName && len(s.pending) == 0 && s.rounds-s.began >= passRounds {
		s.beginPass()
	}
	s.continuePass()
	n := min(len(s.pending), newPerRound)
	for _, target := range s.pending[:n] {
		if !slices.Contains(targets, target) {
			targets = append(targets, target)
		}
	}
	s.pending = s.pending[n:]
	return targets
}

func (s *survey) beginPass() {
	s.tried = s.trying
	if s.changed {
		s.tried, s.trying, s.postponed = 0, 0, nil
	}
	if s.differ {
		for _, e := range s.registry.Endpoints("") {
			s.trying = max(s.trying, e.Version)
		}
	}
	s.changed, s.began, s.after, s.pending = false, s.rounds, "", nil
	clear(s.retries)
	if s.differ {
		s.pending, s.postponed = s.postponed, nil
	}
	for _, target := range s.pending {
		s.retries[target] = maxRetries
	}
}

// continuePass takes services until it has the targets for one round. A participant with a listing is called regularly
// anyway. Any other server may rely on being left alone, so it is tried once, and only if the members' settings differ.
func (s *survey) continuePass() {
	for service, e := range s.registry.Endpoints(s.after) {
		if len(s.pending) >= newPerRound {
			return
		}
		s.after = service
		switch {
		case s.differ && e.Version > s.tried:
			s.pending = append(s.pending, reach.Targets(service, e)...)
		case e.InDoubtURL != "":
			s.pending = append(s.pending, wire.Target{Service: service})
		}
	}
	s.after = afterLastName
}

// record takes a round's responses, by member. Each has a trial for every target.
func (s *survey) record(targets []wire.Target, responses map[string]surveyResponse, now time.Time) {
	s.rounds++
	distinct := map[string]bool{}
	for member, response := range responses { // order does not matter: members are independent
		all := response.Settings + " " + strings.Join(response.SigningKeys, " ")
		s.changed = s.changed || s.settings[member] != all
		s.settings[member], distinct[response.Settings] = all, true
	}
	s.comparable, s.differ = len(responses) > 1, len(distinct) > 1
	for i, target := range targets {
		trials := map[string]reach.Trial{}
		for member, response := range responses {
			trials[member] = response.Trials[i]
		}
		s.compare(target, trials, now)
		s.retryIfInconclusive(target, trials)
	}
	maps.DeleteFunc(s.failures, func(at memberTarget, _ failure) bool { return s.registry.Endpoint(at.Service) == nil })
}

// compare counts a failed trial against a member only if another member has succeeded. Otherwise the service may be down.
func (s *survey) compare(target wire.Target, trials map[string]reach.Trial, now time.Time) {
	serviceUp := slices.ContainsFunc(slices.Collect(maps.Values(trials)), func(t reach.Trial) bool { return t.Reachability == wire.Reachable })
	for _, member := range slices.Sorted(maps.Keys(s.settings)) {
		at, trial := memberTarget{member, target}, trials[member]
		f, followed := s.failures[at]
		evidence := serviceUp && trial.Reachability == wire.Unreachable
		if f.suspicion = f.after(evidence, now); evidence {
			f.trial = trial
		}
		switch {
		case f.since.IsZero(), f.absent >= confirmRounds, trial.Reachability == wire.Reachable:
			delete(s.failures, at)
		case followed, len(s.failures) < maxFollowed && len(s.failuresOf(member)) < maxPerMember:
			s.failures[at] = f
		}
	}
}

// retryIfInconclusive keeps a slow response or a brief outage from wasting the only try of a target without a listing.
// A longer outage postpones the target, since a service may be registered long before it starts. A server that accepts
// connections and treats all members alike is not postponed: it has started, and further tries would show no difference.
func (s *survey) retryIfInconclusive(target wire.Target, trials map[string]reach.Trial) {
	inconclusive, results := false, map[reach.Trial]bool{}
	for member, trial := range trials { // order does not matter: one is enough
		_, followed := s.failures[memberTarget{member, target}]
		inconclusive = inconclusive || trial.Reachability != wire.Reachable && !followed
		results[reach.Trial{Reachability: trial.Reachability, Cause: trial.Cause}] = true
	}
	e := s.registry.Endpoint(target.Service)
	once := e != nil && (target.Action != "" || e.InDoubtURL == "")
	if inconclusive && once && s.retries[target] < maxRetries {
		s.retries[target]++
		s.pending = append(s.pending, target)
		return
	}
	delete(s.retries, target)
	alike := len(results) == 1 && !results[reach.Trial{Reachability: wire.Unreachable, Cause: wire.CannotConnect}]
	if inconclusive && once && !alike && !slices.Contains(s.postponed, target) {
		s.postponed = append(s.postponed, target)
	}
}

// failuresOf returns a member's keys in s.failures, sorted by target.
func (s *survey) failuresOf(member string) []memberTarget {
	keys := slices.DeleteFunc(slices.Collect(maps.Keys(s.failures)), func(at memberTarget) bool { return at.member != member })
	slices.SortFunc(keys, func(a, b memberTarget) int {
		return cmp.Or(cmp.Compare(a.Service, b.Service), cmp.Compare(a.Action, b.Action))
	})
	return keys
}

// obstacles returns what is known against a member, with one entry for each cause. responses are those of the latest round.
func (s *survey) obstacles(member string, responses map[string]surveyResponse) []wire.Obstacle {
	response, responded := responses[member]
	if !responded {
		return nil
	}
	all := slices.Clone(response.Obstacles)
	for _, key := range s.failuresOf(member) {
		f := s.failures[key]
		listed := func(o wire.Obstacle) bool { return slices.Contains(o.Services, key.Service) }
		if !f.confirmed || slices.ContainsFunc(all, listed) {
			continue
		}
		if at := slices.IndexFunc(all, func(o wire.Obstacle) bool { return o.Cause == f.trial.Cause }); at >= 0 {
			all[at].Services = append(all[at].Services, key.Service)
		} else {
			all = append(all, wire.Obstacle{Cause: f.trial.Cause, Services: []string{key.Service}, Error: f.trial.Error, Since: f.since})
		}
	}
	if lacksSigningKeys(member, responses) {
		if services := s.withoutListing(); len(services) > 0 {
			all = append(all, wire.Obstacle{Cause: wire.OtherSigningKeys, Services: services})
		}
	}
	return all
}

// withoutListing returns the first services to which no signed probe can be sent.
func (s *survey) withoutListing() (services []string) {
	for service, e := range s.registry.Endpoints("") {
		if e.InDoubtURL == "" {
			services = append(services, service)
		}
		if len(services) == wire.MaxObstacleServices {
			break
		}
	}
	return services
}
