// Package rmtest is the conformance suite for the participant contract. It tests any participant over
// HTTP, in any language, whether or not it uses the SDK:
//
//	func TestConformance(t *testing.T) {
//		rmtest.Run(t, rmtest.Target{Service: "ledger-a", BaseURL: url, …})
//	}
//
// RunActions does the same for an action. The command `assent conformance participant` runs the same cases
// without Go. Run requires the participant to compute the digest; the command's cases file can waive that.
//
// The suite is written against the contract and shares no code with the SDK. It interprets responses with
// the coordinator's own code, so a participant passes only if the coordinator understands it. The suite
// creates its own transactions and effects, and can run against a participant that holds other data.
package rmtest

import (
	"context"
	"encoding/json"
	"net/http"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/conformance"
	"github.com/assent-tx/assent/internal/conformance/contract"
	"github.com/assent-tx/assent/internal/protocol/signature"
)

// Target is the participant under test. Service, BaseURL, Succeed, Refuse and Effects are required.
type Target struct {
	Service string // its name, sent in every call

	// BaseURL is the URL under which the participant serves /prepare, /commit, /rollback, /status and,
	// optionally, /execute.
	BaseURL string
	Client  *http.Client // optional
	Cluster string       // optional: the calling coordinator cluster, 32 hexadecimal digits
	Key     string       // optional: its key, whsec_…; calls are signed with it, and others must be rejected

	// Succeed builds a payload whose effect is counted under marker once it is committed. Two payloads
	// with the same marker in one branch count as two effects. Payloads with different markers must not
	// block each other, for example by sharing a row, because their branches are open concurrently unless
	// OneOpen is set.
	Succeed func(marker string) json.RawMessage
	// Refuse builds a payload that gets a no vote, but would otherwise have an effect under marker.
	Refuse func(marker string) json.RawMessage
	// ReadOnly builds a payload that gets a read_only vote. Leave it nil if there is no such payload.
	ReadOnly func(marker string) json.RawMessage
	// Results builds a payload that gets a yes vote with at least one result. Leave it nil if the
	// participant never returns results.
	Results func(marker string) json.RawMessage
	// Observe builds a payload to execute whose result, such as a count, changes when a Succeed with that
	// marker commits. Leave it nil if executed operations read nothing.
	Observe func(marker string) json.RawMessage
	// Effects counts the committed effects under marker. Reserved, which is optional, counts those that
	// are reserved but not committed.
	Effects, Reserved func(ctx context.Context, marker string) (int, error)

	// Restart kills the participant without warning, starts it again on the same data, and returns its
	// base URL. It is optional, but without it durability is not tested.
	Restart func(ctx context.Context) (baseURL string, err error)

	OnePhase bool // it is registered with one_phase
	Execute  bool // it is registered with an execute endpoint; it executes Succeed, Refuse and Results
	InDoubt  bool // it is registered with http.in_doubt, served at /in-doubt under BaseURL
	OneOpen  bool // only one branch can be open at a time (SQLite); others wait for it to end
	// A participant may omit the following features if it is idempotent and keeps tombstones.
	NoTerms  bool // it does not check terms
	NoTokens bool // it does not check fencing tokens
	NoForget bool // it keeps every outcome forever, or forgets by other means
	NoStatus bool // it has no status URL
	// VolatileResults means that a restart loses the results of prepared branches. Until the commit, a
	// duplicate prepare may then get a yes vote with results_pending instead. After the commit it must get the
	// original results again.
	VolatileResults bool

	StepTimeout time.Duration // bounds one call; default: 10s
}

// Run runs the whole suite, each case as a subtest.
func Run(t *testing.T, target Target) {
	t.Helper()
	if target.Service == "" || target.BaseURL == "" || target.Succeed == nil || target.Refuse == nil || target.Effects == nil {
		t.Fatal("rmtest: Service, BaseURL, Succeed, Refuse and Effects are required")
	}
	s := target.suite()
	run(t, s, s.BranchCases(), target.Key)
}

func (t *Target) suite() *contract.Suite {
	return contract.New(&contract.Target{
		Service: t.Service, BaseURL: t.BaseURL, Client: t.Client, Cluster: t.Cluster, Key: t.Key,
		Succeed: t.Succeed, Refuse: t.Refuse, ReadOnly: t.ReadOnly, Results: t.Results, Observe: t.Observe,
		Effects: t.Effects, Reserved: t.Reserved, Restart: t.Restart,
		OnePhase: t.OnePhase, Execute: t.Execute, InDoubt: t.InDoubt, OneOpen: t.OneOpen,
		NoTerms: t.NoTerms, NoTokens: t.NoTokens, NoForget: t.NoForget, NoStatus: t.NoStatus,
		VolatileResults: t.VolatileResults, StepTimeout: t.StepTimeout,
	})
}

// run runs the applicable cases one after another, each as a subtest.
func run(t *testing.T, s *contract.Suite, cases []conformance.Case, key string) {
	t.Helper()
	if _, err := signature.ParseKey(key); key != "" && err != nil {
		t.Fatalf("rmtest: Key: %v", err)
	}
	t.Cleanup(s.Close)
	var omitted []string
	for _, c := range cases {
		if c.Skip != "" {
			omitted = append(omitted, c.Name)
			continue
		}
		t.Run(c.Name, func(t *testing.T) {
			if result := conformance.RunCase(c); result.Failure != "" {
				t.Fatal(result.Detail())
			}
		})
	}
	t.Logf("rmtest: %d of %d cases; not applicable to the target: %q", len(cases)-len(omitted), len(cases), omitted)
}
