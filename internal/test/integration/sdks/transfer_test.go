//go:build integration

package sdks

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

var (
	transferDuration  = flag.Duration("transfer.duration", 45*time.Second, "how long TestTransfer kills processes; it kills each at least once")
	transferSeed      = flag.Uint64("transfer.seed", 0, "repeats an order of kills; 0 picks one")
	transferLanguages = flag.String("transfer.languages", "go,"+strings.Join(languages, ","), "the relays of TestTransfer, at least two; a language may repeat")
)

const (
	clients = 8

	// slowTransfer is the duration above which a transfer is logged. It exceeds the idle timeout, for which
	// the transactions of a killed relay keep their locks.
	slowTransfer = 15 * time.Second
)

// TestTransfer moves money between the databases of all languages, each transfer in one transaction, while
// nodes, relays, agents and PostgreSQL servers are killed. After each kill, every relay must commit again.
func TestTransfer(t *testing.T) {
	relays := strings.Split(*transferLanguages, ",")
	if len(relays) < 2 {
		t.Fatal("-transfer.languages needs at least two relays")
	}
	s := startSystem(t, relays)
	transfers := auditUnderKills(t, s)
	t.Run("the audit finds planted faults", func(t *testing.T) { plantFaults(t, s, transfers) })
}

// auditUnderKills runs transfers while it kills processes, audits the result, and returns the transfers.
func auditUnderKills(t *testing.T, s *system) []transfer {
	return auditTransfers(t, s, func(l *load) { t.Logf("%d kills", killAtRandom(t, s, l)) })
}

// auditTransfers runs transfers until during returns, audits the result, and returns the transfers.
func auditTransfers(t *testing.T, s *system, during func(*load)) []transfer {
	l := startLoad(t, s.sites)
	l.awaitProgress(t, s, "the start")
	during(l)
	transfers := l.finish()

	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	if err := s.cluster.Settled(ctx); err != nil {
		t.Error(err) // the audit adds what is left in the databases
	}
	s.wantRunning(t)
	snap := s.snapshot(t, transfers)
	outcomes := map[outcome]int{}
	for _, tr := range transfers {
		outcomes[tr.outcome]++
	}
	t.Logf("%d transfers were reported as committed, %d as aborted and %d as unknown; the coordinator committed %d",
		outcomes[committed], outcomes[aborted], outcomes[unknown], len(snap.commits))
	if problems := snap.audit(); problems != nil {
		t.Fatalf("the audit found %d problems:\n%s", len(problems), strings.Join(problems[:min(len(problems), 30)], "\n"))
	}
	if outcomes[aborted] == 0 {
		t.Error("no transfer was reported as aborted")
	}
	return transfers
}

// killAtRandom kills and restarts one process at a time. Each round takes every process once, and the first
// round is always completed.
func killAtRandom(t *testing.T, s *system, l *load) (kills int) {
	dice := newDice(t)
	for end := time.Now().Add(*transferDuration); ; {
		for _, i := range dice.Perm(len(s.processes)) {
			if kills >= len(s.processes) && time.Now().After(end) {
				return kills
			}
			p, began := s.processes[i], time.Now()
			s.wantRunning(t)
			p.kill()
			kills++
			time.Sleep(time.Duration(dice.Int64N(int64(1500 * time.Millisecond)))) // the outage
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			l.paused.Store(slices.Contains(s.slowStarters, p.name))
			err := p.start(ctx)
			l.paused.Store(false)
			cancel()
			if err != nil {
				t.Fatalf("restart %s: %v", p.name, err)
			}
			if missing := s.unrecorded(t); missing != nil {
				t.Fatalf("after the restart of %s, the log has no record of the prepared branches %v", p.name, missing)
			}
			l.awaitProgress(t, s, "the restart of "+p.name)
			t.Logf("killed %s; every relay had committed again after %.1fs", p.name, time.Since(began).Seconds())
		}
	}
}

// newDice returns the source of an order of faults, and logs how to repeat it.
func newDice(t *testing.T) *rand.Rand {
	seed := *transferSeed
	if seed == 0 {
		seed = rand.Uint64()
	}
	t.Logf("-transfer.seed %d", seed)
	return rand.New(rand.NewPCG(seed, 0))
}

// plantFaults damages real databases, to show that the snapshot sees what the audit looks for.
func plantFaults(t *testing.T, s *system, transfers []transfer) {
	id := transfers[slices.IndexFunc(transfers, func(tr transfer) bool { return tr.outcome == committed })].id
	first, last := s.sites[0], s.sites[len(s.sites)-1]
	testkit.NoError(t, first.postgres.SQL(t.Context(), "postgres", `DELETE FROM entry WHERE transfer = '`+id+`'`))
	testkit.NoError(t, last.postgres.SQL(t.Context(), "postgres", `UPDATE account SET balance = balance + 1 WHERE id = 7`, `BEGIN`, `PREPARE TRANSACTION 'planted'`))
	_, err := last.connect(t).Exec(t.Context(), `BEGIN`)
	testkit.NoError(t, err)

	snap := s.snapshot(t, transfers)
	wantProblem(t, snap, id+" (committed) is only in")
	wantProblem(t, snap, last.name+": account 7 has")
	wantProblem(t, snap, last.name+" still has prepared transactions: [planted]")
	wantProblem(t, snap, last.name+" still has 1 open transactions")

	gid := "assent:" + strings.Repeat("0", 32) + ":" + assent.NewID() + ":1:0000000000000000"
	testkit.NoError(t, first.postgres.SQL(t.Context(), "postgres", `BEGIN`, `PREPARE TRANSACTION '`+gid+`'`))
	if missing := s.unrecorded(t); !slices.Equal(missing, []string{gid}) {
		t.Errorf("the unrecorded branches are %v, want %s", missing, gid)
	}
}

// unrecorded returns the branches that are prepared on PostgreSQL although the coordinator has no record of them. No kill may
// produce such a branch, because the sweeps leave it to an operator.
func (s *system) unrecorded(t *testing.T) (missing []string) {
	client, err := assent.New(assent.Config{Endpoints: s.cluster.URLs()})
	testkit.NoError(t, err)
	defer client.Close()
	for _, site := range s.sites {
		if site.postgres == nil {
			continue
		}
		gids, err := site.postgres.Query(t.Context(), "postgres", `SELECT gid FROM pg_prepared_xacts WHERE gid LIKE 'assent:%'`)
		testkit.NoError(t, err)
		for gid := range strings.FieldsSeq(gids) {
			fields := strings.Split(gid, ":") // assent:CLUSTER:TRANSACTION:BRANCH:DIGEST
			branch, err := strconv.Atoi(fields[3])
			testkit.NoError(t, err)
			testkit.Poller{Timeout: patience}.Eventually(t, func() error {
				tx, err := client.Get(t.Context(), fields[2])
				rejection, rejected := errors.AsType[*assent.Error](err)
				if rejected && rejection.Reason == assent.ReasonNotFound || err == nil && branch > len(tx.Branches) {
					missing = append(missing, gid)
					return nil
				}
				return err
			})
		}
	}
	return missing
}

// load is the clients, each of which sends one transfer at a time to a random relay.
type load struct {
	sites    []*site
	plan     plan
	client   *http.Client
	stopping chan struct{}
	running  sync.WaitGroup
	paused   atomic.Bool

	mu        sync.Mutex
	started   int
	transfers []transfer // those that have an outcome
	latest    []int      // by site, the highest number among the committed transfers that it ran
}

// plan makes up a transfer, and the request for the relay of the site origin.
type plan func(id string, origin int) (tr transfer, request any)

func startLoad(t *testing.T, sites []*site) *load {
	return startPlannedLoad(t, sites, func(id string, origin int) (transfer, any) {
		tr := randomTransfer(id, len(sites), origin)
		return tr, relayRequest(sites, tr)
	})
}

func startPlannedLoad(t *testing.T, sites []*site, p plan) *load {
	l := &load{
		sites: sites, plan: p, stopping: make(chan struct{}), latest: make([]int, len(sites)),
		client: &http.Client{Transport: &http.Transport{DisableKeepAlives: true}},
	}
	t.Cleanup(l.running.Wait)
	for range clients {
		l.running.Go(func() {
			for {
				backoff := time.Duration(0)
				if l.paused.Load() || l.sendOne(t) != committed {
					backoff = 100 * time.Millisecond
				}
				select {
				case <-l.stopping:
					return
				case <-t.Context().Done():
					return
				case <-time.After(backoff):
				}
			}
		})
	}
	return l
}

// finish waits for the transfers in flight, and returns all transfers.
func (l *load) finish() []transfer {
	close(l.stopping)
	l.running.Wait()
	return l.transfers
}

// awaitProgress waits until every relay has committed a transfer that started after this call.
func (l *load) awaitProgress(t *testing.T, s *system, after string) {
	t.Helper()
	l.mu.Lock()
	before := l.started
	l.mu.Unlock()
	testkit.Poller{Timeout: patience}.Eventually(t, func() error {
		s.wantRunning(t)
		l.mu.Lock()
		defer l.mu.Unlock()
		if stalled := slices.IndexFunc(l.latest, func(n int) bool { return n <= before }); stalled >= 0 {
			return fmt.Errorf("relay %s has committed nothing since %s", l.sites[stalled].name, after)
		}
		return nil
	})
}

func (l *load) sendOne(t *testing.T) outcome {
	l.mu.Lock()
	l.started++
	number := l.started
	l.mu.Unlock()

	origin := rand.IntN(len(l.sites))
	tr, request := l.plan(fmt.Sprint("t", number), origin)
	began := time.Now()
	var err error
	if tr.outcome, err = l.send(t.Context(), origin, request); err != nil {
		t.Errorf("%s at relay %s: %v", tr.id, l.sites[origin].name, err)
	}
	if took := time.Since(began); took > slowTransfer {
		t.Logf("%s at relay %s took %.1fs: %s, legs %v", tr.id, l.sites[origin].name, took.Seconds(), tr.outcome, tr.legs)
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.transfers = append(l.transfers, tr)
	if tr.outcome == committed {
		l.latest[origin] = max(l.latest[origin], number)
	}
	return tr.outcome
}

// randomTransfer debits one random site and credits the others. One in ten overdraws the account, so that
// work fails in every role while other branches are prepared.
func randomTransfer(id string, sites, origin int) transfer {
	tr := transfer{id: id, legs: make([]leg, sites)}
	payer, scale := rand.IntN(sites), int64(1)
	if rand.IntN(10) == 0 {
		scale = 100 * initialBalance
	}
	for i := range tr.legs {
		tr.legs[i].account, tr.legs[i].role = rand.IntN(accounts), []role{roleJoined, roleOperation}[rand.IntN(2)]
		if i != payer {
			tr.legs[i].amount = scale * (1 + rand.Int64N(20))
			tr.legs[payer].amount -= tr.legs[i].amount
		}
	}
	tr.legs[origin].role = roleOwn
	return tr
}

func relayRequest(sites []*site, tr transfer) transferRequest {
	request := transferRequest{Join: []remote{}, Defer: []remote{}}
	for i, g := range tr.legs {
		switch g.role {
		case roleOwn:
			request.posting = posting{Transfer: tr.id, Account: g.account, Amount: g.amount}
		case roleJoined:
			request.Join = append(request.Join, remote{URL: sites[i].url + "/join", Account: g.account, Amount: g.amount})
		case roleOperation:
			request.Defer = append(request.Defer, remote{Service: sites[i].participant, Account: g.account, Amount: g.amount})
		}
	}
	rand.Shuffle(len(request.Join), func(i, j int) { request.Join[i], request.Join[j] = request.Join[j], request.Join[i] })
	return request
}

// send returns the outcome that the relay reports. A broken connection is not an error, because relays are
// killed. A relay that hangs or responds with anything but an outcome is.
func (l *load) send(ctx context.Context, origin int, request any) (outcome, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	var body []byte
	resp, err := post(ctx, l.client, l.sites[origin].url+"/transfer", nil, request)
	if err == nil {
		defer resp.Body.Close()
		body, err = io.ReadAll(resp.Body)
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return unknown, fmt.Errorf("no response within %s", patience)
	} else if err != nil {
		return unknown, nil // the relay was killed
	}
	var r transferResponse
	if resp.StatusCode != http.StatusOK || json.Unmarshal(body, &r) != nil || !slices.Contains([]outcome{committed, aborted, unknown}, r.Outcome) {
		return unknown, fmt.Errorf("want an outcome, got %s: %s", resp.Status, body)
	}
	return r.Outcome, nil
}
