package cluster

import (
	"context"
	"iter"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/node/rm/reach"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// The survey finds the services that a voter could not call if the voter became a leader. The leader of shard 0 runs
// the survey in rounds. In each round, every voter checks whether its flags allow calls to each registered service, and
// makes test calls to a few targets. The survey only reports problems, and moves no leader. DESIGN.md explains which
// targets are tested, and why.

// surveyCall asks a voter to test whether it could call the registered services.
var surveyCall = clusterCall("survey", (*Cluster).doSurvey)

// surveyResponse is one voter's report on whether it could call the registered services, for one round of tests.
type surveyResponse struct {
	Settings    string          `json:"settings,omitempty"` // a digest of the voter's connection settings; see Config.CallSettings
	SigningKeys []string        `json:"signing_keys,omitempty"`
	Obstacles   []wire.Obstacle `json:"obstacles,omitempty"` // the services that the voter's flags do not let it call
	Trials      []reach.Trial   `json:"trials,omitempty"`    // the result of the test call to each target in the request
}

func (c *Cluster) surveyVoters() {
	r := c.running.Load()
	s := newSurvey(r.driver)
	for pause(c.ctx, c.cfg.ProbeEvery*time.Duration(s.pauseTicks())) == nil {
		var found []wire.Obstacle
		if h := r.driver.Shard(0); h.Leading {
			found = c.surveyOnce(r, s, h.Held)
		} else {
			s = newSurvey(r.driver)
		}
		c.mu.Lock()
		c.obstacles = found
		c.mu.Unlock()
	}
}

// surveyOnce runs one round of the survey. It returns the obstacles, which say which services a voter could not call,
// and why. Voters that did not respond are left out.
func (c *Cluster) surveyOnce(r *running, s *survey, paused bool) (found []wire.Obstacle) {
	view, err := c.Cluster(c.ctx)
	if err != nil {
		return nil
	}
	voters := slices.DeleteFunc(slices.Clone(view.Members), func(m wire.Member) bool {
		votes := func(shard wire.ShardReplicas) bool { return slices.Contains(shard.Voters, m.ID) }
		return m.State != wire.MemberUp || m.Leaving || !slices.ContainsFunc(view.Shards, votes)
	})
	var targets []wire.Target
	if !paused { // a paused cluster calls no service
		targets = s.nextTargets()
	}
	responses := c.surveyEach(r, voters, targets)
	s.record(targets, responses, time.Now())
	anyPreferred := slices.ContainsFunc(voters, func(m wire.Member) bool { return m.PreferredLeader })
	securing := slices.ContainsFunc(voters, func(m wire.Member) bool { return m.Protection == wire.ProtectionUpgrading })
	for _, m := range voters {
		for _, o := range s.obstacles(m.ID, responses) {
			// Two kinds of problems are not reported here. Failures to connect are skipped if the member already has a
			// confirmed connectivity fault, which is reported separately. Different signing keys are harmless while a
			// voter runs with --accept-plain: the cluster is still being secured, so services must not require
			// signatures yet.
			if o.Cause == wire.CannotConnect && c.impaired(m.ID) || o.Cause == wire.OtherSigningKeys && securing {
				continue
			}
			o.Member, o.Standby = m.ID, m.Draining || anyPreferred && !m.PreferredLeader
			found = append(found, o)
		}
	}
	return found
}

// surveyEach makes all voters test the targets in parallel, and returns the responses by member id. A voter whose call
// fails is left out.
func (c *Cluster) surveyEach(r *running, voters []wire.Member, targets []wire.Target) map[string]surveyResponse {
	ctx, cancel := context.WithTimeout(c.ctx, reach.TryTimeout+time.Second)
	defer cancel()
	responses := map[string]surveyResponse{}
	var mu sync.Mutex
	var all sync.WaitGroup
	for _, m := range voters {
		all.Go(func() {
			var response surveyResponse
			var err error
			if m.ID == c.self.Member {
				response, err = c.doSurvey(ctx, r.driver, targets)
			} else {
				response, err = surveyCall.send(ctx, c, m.ID, 0, targets)
			}
			if err == nil && len(response.Trials) == len(targets) {
				mu.Lock()
				defer mu.Unlock()
				responses[m.ID] = response
			}
		})
	}
	all.Wait()
	return responses
}

// doSurvey checks which services this node's flags do not let it call, and makes test calls to the targets. The
// targets' addresses come from this node's own registry, so a caller cannot make this node connect to an arbitrary
// address.
func (c *Cluster) doSurvey(ctx context.Context, d *driver.Driver, targets []wire.Target) (surveyResponse, error) {
	if len(targets) > maxSurveyed {
		return surveyResponse{}, reason.New(reason.InvalidField, "", "at most %d targets can be tried at once", maxSurveyed)
	}
	if c.cfg.Port != nil && !c.isCaughtUp(c.running.Load()) { // an outdated copy of the registry would give wrong results
		return surveyResponse{}, notStarted()
	}
	// Skip the services whose agent inside this node is not serving yet. Once that agent has started, it may be the
	// only instance of the service that this node needs to call.
	starting := map[string]bool{}
	if c.cfg.AgentsDown != nil {
		for _, a := range c.cfg.AgentsDown() {
			starting[a.Service] = true
		}
	}
	response := surveyResponse{
		SigningKeys: c.cfg.Access.SigningKeyIDs(), Obstacles: c.cfg.Access.Obstacles(except(d.Endpoints(""), starting)),
		Trials: make([]reach.Trial, len(targets)),
	}
	if c.cfg.CallSettings != nil {
		response.Settings = c.cfg.CallSettings()
	}
	var all sync.WaitGroup
	for i, target := range targets {
		if e, about := d.Addressing(target.Service); e != nil && !starting[target.Service] {
			all.Go(func() { response.Trials[i] = c.cfg.Access.Try(ctx, e, target.Action, about) })
		}
	}
	all.Wait()
	return response, nil
}

func except(services iter.Seq2[string, *rm.Endpoint], skipped map[string]bool) iter.Seq2[string, *rm.Endpoint] {
	return func(yield func(string, *rm.Endpoint) bool) {
		for name, e := range services {
			if !skipped[name] && !yield(name, e) {
				return
			}
		}
	}
}

// lacksSigningKeys reports whether member is the odd one out in its signing keys. That is so if member shares no key
// with some other member, and the other member's keys are at least as widely shared. For example, if three members have
// the keys A, A and B, only the third member is reported. A key rotation causes no report, because all members keep a
// key in common.
func lacksSigningKeys(member string, responses map[string]surveyResponse) bool {
	share := func(a, b string) bool {
		return slices.ContainsFunc(responses[a].SigningKeys, func(id string) bool { return slices.Contains(responses[b].SigningKeys, id) })
	}
	members := slices.Collect(maps.Keys(responses))
	agreeing := func(with string) int {
		return len(slices.DeleteFunc(slices.Clone(members), func(m string) bool { return !share(m, with) }))
	}
	return slices.ContainsFunc(members, func(other string) bool {
		return len(responses[other].SigningKeys) > 0 && !share(member, other) && agreeing(other) >= agreeing(member)
	})
}
