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

// The survey tests whether every voter could call every service. A pass is one walk through the service registry. It is
// split into rounds, each of which makes test calls to only a few targets (services or their actions). These limits
// keep the traffic independent of the number of services.
const (
	surveyTicks   = 5 // the pause between rounds, in units of Config.ProbeEvery
	passRounds    = 6 // the minimum number of rounds between the starts of two passes over the registry
	newPerRound   = 8 // how many targets a round tests, besides those that have failed before
	maxPerMember  = 4 // failing targets tracked per member, so that one member cannot use up the total (maxFollowed)
	maxRetries    = 3 // how often an inconclusive test call is retried within one pass over the registry
	maxFollowed   = 32
	maxSurveyed   = maxFollowed + newPerRound
	afterLastName = "\xff" // sorts after the name of every service
)

// endpoints is a node's copy of the registry. It is implemented and documented by driver.Driver.
type endpoints interface {
	Endpoint(service string) *rm.Endpoint
	Endpoints(after string) iter.Seq2[string, *rm.Endpoint]
}

// survey chooses which targets the voters test in each round, and concludes from the results which voters cannot call
// which services. It does no I/O.
type survey struct {
	registry endpoints

	settings   map[string]string // by member: the latest digest of its settings, and the ids of its signing keys
	comparable bool              // at least two members responded in the latest round
	differ     bool              // the members that responded in the latest round have different settings
	changed    bool              // some member's settings have changed, so a new pass over the registry must begin

	rounds  int
	began   int                 // the round in which the current pass over the registry began
	after   string              // the name of the last service that the current pass over the registry has visited
	pending []wire.Target       // the services and actions that are queued for a test call
	retries map[wire.Target]int // how many retries each target in pending has used
	// postponed lists the targets whose tests stayed inconclusive after all retries. Each later pass tests these
	// targets once more.
	postponed []wire.Target
	// tried and trying record which service registrations have been tested with the members' current settings. Both are
	// registration versions. Completed passes over the registry have covered all versions up to tried, and the current
	// pass will cover those up to trying.
	tried, trying uint64

	failures map[memberTarget]failure
}

type memberTarget struct {
	member string
	wire.Target
}

// failure tracks the evidence that one member cannot call a target that another member can call.
type failure struct {
	suspicion
	trial reach.Trial
}

func newSurvey(registry endpoints) *survey {
	return &survey{registry: registry, settings: map[string]string{}, retries: map[wire.Target]int{}, failures: map[memberTarget]failure{}}
}

// pauseTicks returns the pause before the next round, in units of Config.ProbeEvery. The pause is short before the
// first round, after settings have changed, and while a failure awaits confirmation.
func (s *survey) pauseTicks() int {
	unconfirmed := func(f failure) bool { return !f.confirmed }
	if s.rounds == 0 || s.comparable && (s.changed || slices.ContainsFunc(slices.Collect(maps.Values(s.failures)), unconfirmed)) {
		return 1
	}
	return surveyTicks
}

// nextTargets returns the targets to test in the next round, at most maxSurveyed. They are the failed targets that are
// due for another test, and the next few targets of the current pass over the registry.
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

// continuePass advances through the registry until s.pending has enough targets for one round.
//
// A participant that lists its prepared branches (InDoubtURL) gets regular calls anyway, so every pass tests it. Any
// other server may rely on being left alone, for example to scale to zero. Such a server is tested only once, and only
// if the members' settings differ.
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

// record updates the survey with one round's responses, which are keyed by member. Each response must have a trial for
// every target.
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

// compare updates s.failures with the members' test results for one target. A failed test counts against a member only
// if another member has succeeded. If no member has, the service itself may be down.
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

// retryIfInconclusive schedules another test of a target that is normally tested only once (see continuePass), if this
// test was inconclusive. A slow response or a brief outage would otherwise leave the target untested.
//
// After maxRetries, the target is postponed to the next pass, because a service may be registered long before it
// starts. The exception is a server that accepts connections and gives all members the same result. That server has
// started, and further tests would show no difference between the members.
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

// obstacles returns the services that a member could not call, grouped by cause. responses are the responses of the
// latest round.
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

// withoutListing returns up to wire.MaxObstacleServices services that have no URL for listing their prepared branches.
// The survey cannot test whether these services accept a signature, because any other signed call would have an effect.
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
