//go:build integration

package joint

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/joint"
	"github.com/assent-tx/assent/internal/test/support/proxytest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// The steps of a joint commit in three databases.
const (
	prepareFirst = iota
	prepareSecond
	decide
	commitFirst
	commitSecond
)

// stoppedPod is a pod that has died or paused before a step.
type stoppedPod struct {
	*entry
	before int
	paused bool
	local  string   // the id of a local commit that goes with the joint commit, or ""
	marks  []string // its mark
}

func (p *stoppedPod) take(t *testing.T, step int) error {
	switch step {
	case prepareFirst, prepareSecond:
		return p.Prepare(t.Context(), p.Branches[step-prepareFirst])
	case decide:
		return p.Decide(t.Context(), p.marks...)
	}
	return p.Finish(t.Context(), p.Branches[step-commitFirst], true)
}

func (s *system) stopsAtEveryLevel(t *testing.T, databases []*database) {
	for _, level := range []string{readCommitted, "REPEATABLE READ", "SERIALIZABLE"} {
		t.Run(level, func(t *testing.T) { s.stopsAtEveryStep(t, level, false, databases) })
		t.Run(level+" with a local commit", func(t *testing.T) { s.stopsAtEveryStep(t, level, true, databases) })
	}
}

// stopsAtEveryStep kills one pod and pauses another before each step. The paused pods continue after the recovery.
func (s *system) stopsAtEveryStep(t *testing.T, level string, withLocalCommit bool, databases []*database) {
	var pods []*stoppedPod
	for before := range commitSecond + 1 {
		for _, paused := range []bool{false, true} {
			p := &stoppedPod{entry: begin(t, level, databases...), before: before, paused: paused}
			if withLocalCommit {
				s.submit(t, p)
			}
			for step := range before {
				testkit.NoError(t, p.take(t, step))
			}
			if !paused {
				p.Die()
			}
			pods = append(pods, p)
		}
	}
	s.recoverAll(t, databases...)
	for _, p := range pods {
		committed := p.before > decide || p.paused && p.before == prepareFirst // recovery has seen nothing of the latter
		if p.paused {
			p.resume(t, committed)
			p.Die()
		}
		if withLocalCommit {
			s.wantLocalCommit(t, p.local, committed)
		}
		p.want(t, committed)
	}
}

// resume takes the remaining steps, and checks what the pod learns.
func (p *stoppedPod) resume(t *testing.T, committed bool) {
	const undefinedObject, unknownXID = "42704", "XAE04" // an agent has ended the branch
	for step := p.before; step <= decide; step++ {
		if err := p.take(t, step); step < decide || committed {
			testkit.NoError(t, err)
		} else if state := sqlState(err); state != "AS012" && state != "40001" {
			t.Fatalf("a mark after the check: %v", err)
		}
	}
	for _, b := range p.Branches {
		if err := p.Finish(t.Context(), b, committed); sqlState(err) != undefinedObject && sqlState(err) != unknownXID {
			testkit.NoError(t, err)
		}
		if b.Qualifier != "" { // MySQL cannot tell how a branch has ended
			continue
		}
		if status := testkit.Value(p.Status(t.Context(), b))(t); status != map[bool]string{true: "committed", false: "aborted"}[committed] {
			t.Errorf("paused before step %d: the branch at %s is %s", p.before, b.Service, status)
		}
	}
}

// submit adds a local commit, which is how messages and operations join.
func (s *system) submit(t *testing.T, p *stoppedPod) {
	_, body := testkit.Send(t.Context(), t, http.MethodPost, s.URL+"/v1/transactions", fmt.Sprintf(`{"timeout":"10m","idle_timeout":"10m",
		"decided_by":{"service":%q},"operations":[{"service":"bank","payload":1,"locks":[{"key":%q}]}]}`, p.Decider.Service, p.key))
	var response struct {
		ID   string
		Mark struct{ SQL string }
	}
	if json.Unmarshal([]byte(body), &response) != nil || response.Mark.SQL == "" {
		t.Fatalf("no mark: %s", body)
	}
	p.local, p.marks = response.ID, []string{response.Mark.SQL}
}

func (s *system) wantLocalCommit(t *testing.T, id string, committed bool) {
	t.Helper()
	_, body := testkit.Send(t.Context(), t, http.MethodPost, s.URL+"/v1/transactions/"+id+"/commit", `{"wait":"completed"}`)
	var response struct{ State string }
	if json.Unmarshal([]byte(body), &response) != nil || response.State != map[bool]string{true: "committed", false: "aborted"}[committed] {
		t.Errorf("the joint commit has committed: %t, but its local commit is %s", committed, body)
	}
}

// The pod has given up and died, and its check has long said no, when the server runs the PREPARE.
func (s *system) latePrepare(t *testing.T, decider, b *database) {
	e := begin(t, readCommitted, decider, b)
	testkit.NoError(t, e.Exec(t.Context(), e.Decider, "ROLLBACK"))
	s.wantCheck(t, e, joint.Unmarked)
	testkit.NoError(t, e.Prepare(t.Context(), b.Database))
	s.recoverAll(t, b)
	e.want(t, false)
}

func (s *system) lostResponse(t *testing.T, decider, b *database) {
	defer decider.podPath.SetFilter(nil)
	for _, arrives := range []bool{true, false} {
		e := prepared(t, decider, b)
		var sent atomic.Bool
		decider.podPath.SetFilter(func(toServer bool, chunk []byte) proxytest.Verdict {
			deciding := toServer && bytes.Contains(chunk, []byte("decide_joint"))
			if deciding && !arrives || !toServer && sent.Swap(false) {
				return proxytest.Cut
			}
			sent.CompareAndSwap(false, deciding)
			return proxytest.Forward
		})
		if err := e.Decide(t.Context()); err == nil || sqlState(err) != "" {
			t.Fatalf("the connection was not lost: %v", err)
		}
		s.wantCheck(t, e, map[bool]joint.Cause{true: joint.Marked, false: joint.Unmarked}[arrives])
		testkit.NoError(t, e.Finish(t.Context(), b.Database, arrives))
		e.want(t, arrives)
	}
}

// Local commits raise the watermark of the deciding service, whatever joint commits are open.
func (s *system) watermark(t *testing.T, decider, b *database) {
	undecided, slow := abandoned(t, false, decider, b), prepared(t, decider, b)
	const actionScope, anyShardCount = 1 << 19, 1
	decider.exec(t, fmt.Sprintf(`DELETE FROM assent_watermark WHERE shards = %d`, anyShardCount),
		fmt.Sprintf(`INSERT INTO assent_watermark SELECT %d, shard + %d, 'f' FROM assent_watermark WHERE shards = -4`, anyShardCount, actionScope))
	defer decider.exec(t, fmt.Sprintf(`DELETE FROM assent_watermark WHERE shards = %d`, anyShardCount))
	_, ordinary := testkit.Send(t.Context(), t, http.MethodPost, s.URL+"/v1/transactions/"+undecided.ID+"/check",
		`{"decided_by":"`+decider.Service+`"}`)
	if !strings.Contains(ordinary, "may have cleaned one up") {
		t.Fatalf("the watermark does not cover the id: %s", ordinary)
	}
	testkit.NoError(t, slow.Decide(t.Context()))
	s.recoverAll(t, b)
	undecided.want(t, false)
	slow.want(t, true)
}
