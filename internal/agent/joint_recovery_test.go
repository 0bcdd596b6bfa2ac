package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/joint"
	"github.com/assent-tx/assent/internal/sdk/agentlink"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// preparedJoint is a JointDatabase in memory.
type preparedJoint struct {
	Binder
	mu       sync.Mutex
	branches map[joint.Name]error // with the error that FinishJoint returns

	clusterErr error
}

func (p *preparedJoint) Cluster(context.Context) (string, error) { return cluster, p.clusterErr }

func (p *preparedJoint) JointBranches(context.Context) (list []joint.Branch, _ error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for name := range maps.Keys(p.branches) {
		list = append(list, joint.Branch{Name: name})
	}
	return list, nil
}

func (p *preparedJoint) FinishJoint(_ context.Context, name joint.Name, _ bool) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := p.branches[name]; err != nil {
		return err
	}
	delete(p.branches, name)
	return nil
}

func TestSilentDeciderGetsFewChecksAndDelaysNoOther(t *testing.T) {
	const each = 200
	db := &preparedJoint{branches: map[joint.Name]error{}}
	name := func(decider string, n int) joint.Name {
		return joint.Name{Decider: joint.Database{Cluster: cluster, Service: decider, Identity: "1"}, ID: fmt.Sprint(n)}
	}
	for n := range each {
		db.branches[name("silent", n)], db.branches[name("healthy", n)] = nil, nil
	}
	db.branches[name("healthy", each)] = errors.New("permission denied")

	var silentChecks, healthyChecks atomic.Int32
	silence, endSilence := context.WithCancel(t.Context())
	defer endSilence()
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var body map[string]string
		if !strings.HasSuffix(r.URL.Path, "/check") || json.NewDecoder(r.Body).Decode(&body) != nil {
			fmt.Fprintf(w, `{"cluster":%q}`, cluster)
		} else if body["decided_by"] == "silent" {
			silentChecks.Add(1)
			<-silence.Done()
			fmt.Fprint(w, `{"ruling":"wait","cause":"silent"}`)
		} else {
			healthyChecks.Add(1)
			fmt.Fprint(w, `{"ruling":"commit","cause":"marked"}`)
		}
	}))
	t.Cleanup(node.Close)
	a := &Agent{log: slog.New(slog.DiscardHandler)}
	a.coord = testkit.Value(newCoordinator(&Settings{Coordinator: node.URL}, a.log))(t)
	defer a.coord.close()
	r := &jointRecovery{Agent: a, db: db, finishers: make(chan struct{}, jointFinishers)}
	var rounds sync.WaitGroup

	testkit.NoError(t, r.startRounds(t.Context(), &rounds))
	if rounds.Wait(); healthyChecks.Load() > 0 {
		t.Fatal("a check ran after one listing, so an application that is alive could lose its commit")
	}
	testkit.NoError(t, r.startRounds(t.Context(), &rounds))
	testkit.Await(t, "the healthy decider's branches have ended, except one", func() bool {
		return len(testkit.Must(db.JointBranches(t.Context()))) == each+1 && len(a.StuckJoint()) == 1
	})
	if got := healthyChecks.Load(); got != each+1 {
		t.Errorf("%d checks for %d branches", got, each+1)
	}
	testkit.NoError(t, r.startRounds(t.Context(), &rounds)) // while the silent decider's round is running
	endSilence()
	rounds.Wait()
	if got := silentChecks.Load(); got > checksPerDecider {
		t.Errorf("the silent decider got %d checks", got)
	}
	causes := map[joint.Cause]int{}
	for _, stuck := range a.StuckJoint() {
		causes[stuck.Cause]++
	}
	if want := (map[joint.Cause]int{joint.Silent: each, joint.Unfinished: 1}); !maps.Equal(causes, want) {
		t.Errorf("causes = %v, want %v", causes, want)
	}
}

func TestRecoveryOutlastsAnUnreadableBinding(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"cluster":%q,"ruling":"commit","cause":"marked"}`, cluster)
	}))
	t.Cleanup(node.Close)
	locked := errors.New("the table is locked")
	for _, known := range []bool{true, false} {
		db := &preparedJoint{branches: map[joint.Name]error{}}
		a := &Agent{log: slog.New(slog.DiscardHandler)}
		a.coord = testkit.Value(newCoordinator(&Settings{Coordinator: node.URL}, a.log))(t)
		t.Cleanup(a.coord.close)
		r := &jointRecovery{Agent: a, db: db, finishers: make(chan struct{}, jointFinishers)}
		var rounds sync.WaitGroup
		if known { // from a listing without branches
			testkit.NoError(t, r.startRounds(t.Context(), &rounds))
		}
		db.clusterErr = locked
		db.branches[joint.Name{Decider: joint.Database{Cluster: cluster, Service: "a", Identity: "1"}, ID: "1"}] = nil
		for range 2 {
			testkit.NoError(t, r.startRounds(t.Context(), &rounds))
			rounds.Wait()
		}
		stuck := a.StuckJoint()
		if known && len(db.branches) > 0 {
			t.Errorf("the branch has not ended, although an earlier listing has read the binding: %+v", stuck)
		}
		if !known && (len(db.branches) != 1 || len(stuck) != 1 || !strings.Contains(stuck[0].Detail, locked.Error())) {
			t.Errorf("without a binding, the branch must stay and be reported: %+v", stuck)
		}
	}
}

func TestOnlyAMissingPrivilegeMakesListingsALastingFailure(t *testing.T) {
	for err, reported := range map[error]bool{agentlink.ErrCannotRecover: true, errors.New("connection refused"): false} {
		var j jointBranches
		for range stuckIntervals {
			j.recordListing(err)
		}
		if got := j.lastingFailure(); (got != "") != reported {
			t.Errorf("after %q, the failure is %q", err, got)
		}
	}
}
