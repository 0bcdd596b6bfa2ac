//go:build integration

package guards

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/assenttest"
	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/agent/mysql"
	"github.com/assent-tx/assent/internal/agent/postgres"
	"github.com/assent-tx/assent/internal/config"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// markStates are the columns of orphanPaths: what the deciding database has for an orphan's transaction.
var markStates = []string{"yes", "no", "nothing yet", "open", "cleaned up", "silent"}

// orphanPath is one way to end an orphan. Its results have a letter for each of markStates: C for committed, R for rolled
// back, and a dash for still prepared.
type orphanPath struct {
	name           string
	named, unnamed string // the results for a branch that names its deciding service, and for one that does not
	rebinds        bool   // the branches belong to a cluster that is lost
	end            func(s *site, orphans []orphan)
}

var orphanPaths = []orphanPath{
	{name: "finish --commit", named: "C-----", unnamed: "CCCCCC", end: finishes(commit)},
	{name: "finish --rollback", named: "-RR---", unnamed: "-RRRRR", end: finishes(rollback)},
	{name: "rebind", named: "CRR---", unnamed: "------", rebinds: true, end: rebinds("")},
	{name: "rebind --commit", named: "C-----", unnamed: "CCCCCC", rebinds: true, end: rebinds(commit)},
	{name: "rebind --rollback", named: "-RR---", unnamed: "-RRRRR", rebinds: true, end: rebinds(rollback)},
	{name: "the agents' sweep", named: "-RR---", unnamed: "------", end: agentSweeps},
	{name: "the node's sweep", named: "CRR---", unnamed: "------", end: nodeSweeps}, // last, because it goes on sweeping
}

// site is a real coordinator that knows none of the orphans. The service shop decides them, or else down, which is silent.
type site struct {
	*assenttest.Coordinator
	t          *testing.T
	shop, bank *fixture
	tool       *agent.Agent // on the bank's database
	cluster    string
	ids        byte
	watermark  time.Time // of the shop
}

type orphan struct {
	*participant.Call
	name, mark string
	want       participant.Outcome
}

// endsOrphans tries every path against every state of the mark, both for an unknown id and after a client's rollback.
func (e *engine) endsOrphans(t *testing.T) {
	roomy := *e
	roomy.flags = []string{"--max-connections=40"}
	s := &site{Coordinator: assenttest.Start(t), t: t, watermark: time.Now(), shop: roomy.withAgent(t, "shop")}
	s.register("shop", s.shop.agent)
	s.Register("down", http.NotFoundHandler(), func(base string) participant.Registration {
		r := participant.RegistrationFor(s.shop.agent, base)
		r.Identity = "d0"
		return r
	})
	ours, lost := roomy.withAgent(t, "bank"), roomy.withAgent(t, "bank")
	for _, p := range orphanPaths {
		s.use(ours)
		owner := s.cluster
		if p.rebinds {
			s.use(lost)
			owner = cluster
		}
		t.Run(p.name, func(t *testing.T) {
			orphans := s.arrange(t, p, owner)
			p.end(s, orphans)
			for _, o := range orphans {
				if got := s.bank.response(status(s.bank.agent, o.Call)); got != string(o.want) {
					t.Errorf("%s: the branch is %s, want %s", o.name, got, o.want)
				}
				if o.DecidedBy != "" && o.mark == "nothing yet" && s.shop.mark(t.Context(), o.Call) == nil {
					t.Errorf("%s: a mark has succeeded after the check", o.name)
				}
			}
			left, err := s.tool.Prepared(t.Context(), "")
			testkit.NoError(t, err)
			for _, b := range left {
				testkit.NoError(t, s.tool.Finish(t.Context(), b, rollback))
			}
		})
	}
}

// withAgent returns a fixture that has only one agent.
func (e *engine) withAgent(t *testing.T, name string) *fixture {
	f := &fixture{engine: e, t: t, name: name}
	f.agentDSN, f.agentDB = e.newDatabase(t)
	f.agent = f.startAgent()
	return f
}

func (s *site) register(name string, r participant.Resource) {
	handler := participant.NewHandler(name, r, participant.Limits{}, slog.New(slog.DiscardHandler))
	s.Register(name, handler, func(base string) participant.Registration { return participant.RegistrationFor(r, base) })
}

// use opens a bank's database as the commands do.
func (s *site) use(bank *fixture) {
	settings, err := config.Databases{postgres.Kind(), mysql.Kind()}.Agent(bank.kind,
		"--service=bank", "--dsn="+bank.agentDSN, "--coordinator="+s.URL, "--orphan-after=1ns")
	testkit.NoError(s.t, err)
	settings.FinishOnly = true
	s.tool, err = agent.Open(s.t.Context(), settings, "", nil, slog.New(slog.DiscardHandler))
	testkit.NoError(s.t, err)
	s.t.Cleanup(s.tool.Close)
	binding, err := s.tool.Binding(s.t.Context())
	testkit.NoError(s.t, err)
	s.bank, s.cluster = bank, binding.Coordinator
}

func (s *site) arrange(t *testing.T, p orphanPath, owner string) (orphans []orphan) {
	outcomes := map[byte]participant.Outcome{
		'C': participant.OutcomeCommitted, 'R': participant.OutcomeRolledBack, '-': participant.OutcomePrepared,
	}
	for named, results := range map[bool]string{true: p.named, false: p.unnamed} {
		for i, mark := range markStates {
			for j, record := range []string{"unknown", "rolled back"} {
				operation := []string{"write", "read", "hold"}[(i+j)%3] // each kind of branch stores the name differently
				c := s.bank.prepared(s.bank.agent, operation, func(c *participant.Call) {
					c.Cluster, c.Transaction = owner, s.newID(mark)
					if named {
						c.DecidedBy = map[bool]string{true: "down", false: "shop"}[mark == "silent"]
					}
				})
				if record == "rolled back" {
					_, err := s.Client.Rollback(t.Context(), c.Transaction)
					testkit.NoError(t, err)
				}
				s.setMark(t, *c, mark)
				orphans = append(orphans, orphan{c, fmt.Sprintf("named %t, %s, %s, mark: %s", named, operation, record, mark), mark, outcomes[results[i]]})
			}
		}
	}
	return orphans
}

func (s *site) newID(mark string) string {
	at := time.Now()
	if mark == "cleaned up" {
		at = s.watermark.Add(-time.Second)
	}
	s.ids++
	return txnid.New(uint64(at.UnixMilli()), [10]byte{9: s.ids}).String()
}

func (s *site) setMark(t *testing.T, c participant.Call, mark string) {
	c.Cluster, c.Service = s.cluster, "shop"
	switch mark {
	case "yes":
		testkit.NoError(t, s.shop.mark(t.Context(), &c))
	case "no":
		s.shop.response(check(s.shop, &c))
	case "open":
		tx, err := s.shop.beginMarked(t.Context(), &c)
		testkit.NoError(t, err)
		t.Cleanup(func() { _ = tx.Rollback() })
	case "cleaned up":
		if value(t, s.shop.agentDB, `SELECT count(*) FROM assent_watermark WHERE shards > 0`) != "0" {
			return
		}
		do := in(&c, participant.PhaseDo)
		do.Transaction, do.ForgottenBelow = s.newID(""), txnid.Floor(uint64(s.watermark.UnixMilli())).String()
		do.Action, do.Operations = s.shop.check, append(do.Operations, localcommit.Request{}.Encode())
		_, err := participant.ActionsOf(s.shop.agent).Do(t.Context(), do)
		testkit.NoError(t, err)
		testkit.Await(t, "the watermark has risen", func() bool {
			return value(t, s.shop.agentDB, `SELECT count(*) FROM assent_watermark WHERE shards > 0`) != "0"
		})
	}
}

func finishes(phase participant.Phase) func(*site, []orphan) {
	return func(s *site, _ []orphan) {
		branches, err := s.tool.Prepared(s.t.Context(), "")
		testkit.NoError(s.t, err)
		for _, b := range branches {
			if _, err := s.tool.Confirm(s.t.Context(), b, phase); !errors.Is(err, agent.ErrUnconfirmed) {
				testkit.NoError(s.t, errors.Join(err, s.tool.Finish(s.t.Context(), b, phase)))
			}
		}
	}
}

func rebinds(chosen participant.Phase) func(*site, []orphan) {
	return func(s *site, _ []orphan) {
		binding, err := s.tool.Binding(s.t.Context())
		testkit.NoError(s.t, err)
		for _, b := range binding.InDoubt {
			phase, _, err := s.tool.Decide(s.t.Context(), binding, b, chosen)
			if !errors.Is(err, agent.ErrUnconfirmed) && phase != "" {
				testkit.NoError(s.t, errors.Join(err, s.tool.Finish(s.t.Context(), b, phase)))
			}
		}
	}
}

func agentSweeps(s *site, _ []orphan) {
	for range 3 {
		testkit.NoError(s.t, s.tool.Sweep(s.t.Context()))
	}
}

// nodeSweeps also waits until the branches that stay are reported.
func nodeSweeps(s *site, orphans []orphan) {
	staying := 0
	for _, o := range orphans {
		if o.want == participant.OutcomePrepared {
			staying++
		}
	}
	s.register("bank", s.bank.agent)
	var findings string
	testkit.Await(s.t, "the orphans are reported", func() bool {
		findings = testkit.Get(s.t, s.URL+"/v1/findings")
		return strings.Contains(findings, "bank holds")
	})
	for _, want := range []string{
		fmt.Sprintf("bank holds %d prepared", staying), "assent recovery list", "Its local transaction is open",
		"Its deciding database cannot be checked", "The deciding service is shop",
	} {
		if !strings.Contains(findings, want) {
			s.t.Errorf("the findings lack %q: %s", want, findings)
		}
	}
	var list struct {
		Entries []struct {
			Transaction struct{ ID string }
			Action      string
		}
	}
	testkit.NoError(s.t, json.Unmarshal([]byte(testkit.Get(s.t, s.URL+"/v1/recovery")), &list))
	advised := map[string]string{}
	for _, e := range list.Entries {
		advised[e.Transaction.ID] = e.Action
	}
	for _, o := range orphans {
		want := map[string]string{"yes": "commit", "open": "wait", "cleaned up": "compare", "silent": "wait"}[o.mark]
		if o.DecidedBy == "" && o.mark != "yes" { // only a committed mark says anything about such a branch
			want = "compare"
		}
		if got := advised[o.Transaction]; o.want == participant.OutcomePrepared && got != want {
			s.t.Errorf("%s: the recovery list advises %q, want %q", o.name, got, want)
		}
	}
}
