//go:build deep

package sdks

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/mysqltest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/localserver"
)

var jointDuration = flag.Duration("joint.duration", time.Minute, "how long TestJointTransfer kills and pauses processes; it disturbs each at least once")

const (
	roleJoint role = "joint"

	shortFault = 1500 * time.Millisecond
	// longFault lets the agents recover the branches of a pod that is only paused, which takes them up to ten seconds.
	longFault = 12 * time.Second
)

// TestJointTransfer has two Java pods move money between two PostgreSQL databases and one on MariaDB, with joint commits. With
// MySQL in place of MariaDB, there are three such databases on two servers. Meanwhile pods, agents, nodes and database servers
// are killed and paused, up to two at a time. The pods list the databases in opposite orders, so their deciders differ.
func TestJointTransfer(t *testing.T) {
	s := startJointSystem(t)
	l := startPlannedLoad(t, s.pods, s.randomTransfer)
	l.awaitProgress(t, s.system, "the start")
	t.Logf("%d faults", s.disturbAtRandom(t, l))
	transfers := l.finish()

	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	testkit.NoError(t, s.cluster.Settled(ctx))
	// The wait ends early if the agents have recovered. Otherwise the audit reports what is still prepared.
	testkit.Poller{Timeout: time.Minute}.Poll(func() bool {
		return !slices.ContainsFunc(s.sites, func(d *site) bool { return len(d.read(t.Context(), t).prepared) > 0 })
	})
	s.wantRunning(t)
	if problems := s.audit(t, transfers); problems != nil {
		t.Fatalf("the audit found %d problems:\n%s", len(problems), strings.Join(problems[:min(len(problems), 30)], "\n"))
	}
	s.wantConclusive(t, transfers)
	t.Run("the marks are deleted", s.awaitCleanUp)
	t.Run("the audit finds planted faults", func(t *testing.T) { s.plantFaults(t, transfers) })
}

// jointSystem is a system whose sites have no relays. Its pods use all of their databases.
type jointSystem struct {
	*system
	pods       []*site
	countMarks []func(context.Context) (string, error) // of joint commits, for each site
	withXA     bool                                    // some MySQL databases prepare

	mu          sync.Mutex
	withMessage map[string]bool            // the transfers that send one
	received    map[string]map[string]bool // by transfer, the idempotency keys of its deliveries
}

func startJointSystem(t *testing.T) *jointSystem {
	runScript(t, "java", "relay.sh", nil, "--build")
	s, dir := &jointSystem{system: startSystem(t, nil), withMessage: map[string]bool{}, received: map[string]map[string]bool{}}, t.TempDir()
	const marks = `SELECT count(*) FROM %s WHERE scope LIKE '__________-%%'`
	var databases []string
	for _, name := range []string{"orders", "ledger"} {
		added := s.startPostgres(t, dir, name)
		databases = append(databases, name+"-db="+added.postgres.DSN("postgres"))
		s.countMarks = append(s.countMarks, func(ctx context.Context) (string, error) {
			return added.postgres.Query(ctx, "postgres", fmt.Sprintf(marks, "assent_local.decision"))
		})
	}
	addMySQL := func(name string, server *mysqltest.Server) {
		database := createMySQLBank(t, server)
		s.startAgent(t, dir, name, server.DSN(database), "mysql")
		s.sites = append(s.sites, &site{name: name, read: func(ctx context.Context, t *testing.T) ledger {
			return readMySQL(ctx, t, server, database, name)
		}})
		databases = append(databases, name+"-db=mysql://root@"+server.Address+"/"+database)
		s.countMarks = append(s.countMarks, func(ctx context.Context) (string, error) {
			return server.Query(ctx, database, fmt.Sprintf(marks, "assent_v1_decision"))
		})
	}
	server := s.startMySQL(t, mysqltest.Options{})
	addMySQL("stock", server)
	if s.withXA = !server.MariaDB; s.withXA {
		addMySQL("credit", server)
		addMySQL("depot", s.startMySQL(t, mysqltest.Options{Binlog: true}))
	}
	s.startMail(t)
	for _, name := range []string{"pod-1", "pod-2"} {
		program := &localserver.Process{Command: append([]string{scriptPath(t, "java", "relay.sh"), "--joint"}, databases...)}
		s.pods = append(s.pods, &site{name: name, url: s.startRelay(t, dir, name, program)})
		slices.Reverse(databases)
	}
	return s
}

// startMail registers the receiver of the messages.
func (s *jointSystem) startMail(t *testing.T) {
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var message struct{ Transfer string }
		if json.NewDecoder(r.Body).Decode(&message) != nil {
			w.WriteHeader(http.StatusServiceUnavailable) // the node has died in the middle of its call
			return
		}
		s.receive(message.Transfer, r.Header.Get("Idempotency-Key"))
	}))
	t.Cleanup(receiver.Close)
	status, body := testkit.Send(t.Context(), t, http.MethodPut, s.cluster.Nodes[0].URL+"/v1/services/mail",
		`{"actions":{"receipt":{"do":"`+receiver.URL+`"}}}`)
	if status != http.StatusOK {
		t.Fatalf("register the receiver: %d %s", status, body)
	}
}

func (s *jointSystem) receive(transfer, key string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.received[transfer] == nil {
		s.received[transfer] = map[string]bool{}
	}
	s.received[transfer][key] = true
}

// randomTransfer is a plan. A transfer uses at least two databases. A third send a message, and a tenth overdraw an account.
// The legs keep the order of the sites, so that no deadlock spans databases.
func (s *jointSystem) randomTransfer(id string, _ int) (transfer, any) {
	type posting struct {
		Service string `json:"service"`
		Account int    `json:"account"`
		Amount  int64  `json:"amount"`
	}
	used := rand.Perm(len(s.sites))[rand.IntN(len(s.sites)-1):]
	slices.Sort(used)
	tr, postings := transfer{id: id, legs: make([]leg, len(s.sites))}, []posting{}
	for i, g := range randomTransfer(id, len(used), 0).legs {
		g.role = roleJoint
		tr.legs[used[i]] = g
		postings = append(postings, posting{s.sites[used[i]].name + "-db", g.account, g.amount})
	}
	message := rand.IntN(3) == 0
	s.mu.Lock()
	defer s.mu.Unlock()
	s.withMessage[id] = message
	return tr, map[string]any{"transfer": id, "legs": postings, "message": message}
}

// disturbAtRandom runs rounds that take every process once. The first round is always completed. Whether a fault
// strands a branch is a matter of luck, so a short run takes up to maxExtraRounds more until an agent has recovered one.
func (s *jointSystem) disturbAtRandom(t *testing.T, l *load) (faults int) {
	const maxExtraRounds = 5
	dice := newDice(t)
	for end := time.Now().Add(*jointDuration); ; {
		for order := dice.Perm(len(s.processes)); len(order) > 0; {
			rounds := faults / len(s.processes)
			if rounds > 0 && time.Now().After(end) && (rounds > maxExtraRounds || s.hasRecovered(t)) {
				return faults
			}
			victims := order[:min(1+dice.IntN(2), len(order))]
			order, faults = order[len(victims):], faults+len(victims)
			s.disturb(t, dice, victims, l)
		}
	}
}

// disturb kills or pauses processes for a while, and waits until every pod commits again.
func (s *jointSystem) disturb(t *testing.T, dice *rand.Rand, victims []int, l *load) {
	s.wantRunning(t)
	var faults []string
	var killed, paused []process
	for _, i := range victims {
		if p := s.processes[i]; dice.IntN(2) == 0 {
			p.kill()
			killed, faults = append(killed, p), append(faults, "killed "+p.name)
		} else {
			p.signal(syscall.SIGSTOP)
			paused, faults = append(paused, p), append(faults, "paused "+p.name)
		}
	}
	outage := time.Duration(dice.Int64N(int64(shortFault)))
	if dice.IntN(3) == 0 {
		outage = longFault
	}
	time.Sleep(outage)
	for _, p := range paused {
		p.signal(syscall.SIGCONT)
	}
	// All start at once, because each may need the other to become ready.
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	var starts sync.WaitGroup
	for _, p := range killed {
		starts.Go(func() {
			if err := p.start(ctx); err != nil {
				t.Errorf("restart %s: %v", p.name, err)
			}
		})
	}
	starts.Wait()
	ended, what := time.Now(), strings.Join(faults, " and ")
	l.awaitProgress(t, s.system, "the test "+what)
	t.Logf("%s for %.1fs; every pod had committed again %.1fs later", what, outage.Seconds(), time.Since(ended).Seconds())
}

// audit returns every violation.
func (s *jointSystem) audit(t *testing.T, transfers []transfer) (problems []string) {
	report := func(format string, args ...any) { problems = append(problems, fmt.Sprintf(format, args...)) }
	snap := &snapshot{transfers: transfers}
	for i, d := range s.sites {
		snap.ledgers = append(snap.ledgers, d.read(t.Context(), t))
		snap.auditLedger(i, report, roleJoint)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, tr := range transfers {
		present, messages := snap.auditAtomicity(tr, report), 0
		if len(present) > 0 && s.withMessage[tr.id] {
			messages = 1
		}
		if keys := s.received[tr.id]; len(keys) != messages {
			report("%s is in %v, and has the messages %v, want %d", tr.id, present, slices.Collect(maps.Keys(keys)), messages)
		}
	}
	return problems
}

// recovered counts the branches that the agents have ended, and how many of them MySQL had prepared.
func (s *jointSystem) recovered(t *testing.T) (all, xa int) {
	for _, file := range s.agentLogs {
		for line := range strings.Lines(string(testkit.Value(os.ReadFile(file))(t))) {
			if strings.Contains(line, "recovered a branch of a joint commit") {
				all, xa = all+1, xa+strings.Count(line, `"digest `)
			}
		}
	}
	return all, xa
}

func (s *jointSystem) hasRecovered(t *testing.T) bool {
	all, xa := s.recovered(t)
	return xa > 0 || all > 0 && !s.withXA
}

// wantConclusive fails if the run has not reached what it is meant to test.
func (s *jointSystem) wantConclusive(t *testing.T, transfers []transfer) {
	outcomes := map[outcome]int{}
	recovered, xa := s.recovered(t)
	for _, tr := range transfers {
		outcomes[tr.outcome]++
	}
	t.Logf("%d transfers were reported as committed, %d as aborted and %d as unknown; %d sent a message; the agents recovered %d branches, %d on MySQL",
		outcomes[committed], outcomes[aborted], outcomes[unknown], len(s.received), recovered, xa)
	if outcomes[aborted] == 0 || len(s.received) == 0 || !s.hasRecovered(t) {
		t.Error("the run is inconclusive: give it more time")
	}
}

func (s *jointSystem) awaitCleanUp(t *testing.T) {
	for i, count := range s.countMarks {
		testkit.Poller{Timeout: 2 * patience, Interval: time.Second}.Eventually(t, func() error {
			if n, err := count(t.Context()); err != nil || n != "0" {
				return fmt.Errorf("%s has %s marks: %w", s.sites[i].name, n, err)
			}
			return nil
		})
	}
}

func (s *jointSystem) plantFaults(t *testing.T, transfers []transfer) {
	split := transfers[slices.IndexFunc(transfers, func(tr transfer) bool {
		return tr.outcome == committed && tr.legs[0].role != "" && s.withMessage[tr.id]
	})].id
	refused := transfers[slices.IndexFunc(transfers, func(tr transfer) bool { return tr.outcome == aborted })].id
	testkit.NoError(t, s.sites[0].postgres.SQL(t.Context(), "postgres",
		`DELETE FROM entry WHERE transfer = '`+split+`'`, `BEGIN`, `PREPARE TRANSACTION 'planted'`))
	delete(s.received, split)
	s.receive(refused, "planted")
	problems := strings.Join(s.audit(t, transfers), "\n")
	for _, want := range []string{
		split + " (committed) is only in", "messages [], want 1", "messages [planted], want 0", "still has prepared transactions: [planted]",
	} {
		if !strings.Contains(problems, want) {
			t.Errorf("the audit has missed %q:\n%s", want, problems)
		}
	}
}
