// Package rmtest is the conformance suite for the participant contract. It tests any participant over
// HTTP, in any language, whether or not it uses the SDK:
//
//	func TestConformance(t *testing.T) {
//		rmtest.Run(t, rmtest.Target{Service: "ledger-a", BaseURL: url, …})
//	}
//
// RunActions does the same for an action.
//
// The suite is written against the contract and shares no code with the SDK. It interprets responses with
// the coordinator's own code, so a participant passes only if the coordinator understands it. The suite
// creates its own transactions and effects, and can run against a participant that holds other data.
package rmtest

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/auth/signature"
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
	// duplicate prepare may then get a yes vote without results. After the commit it must get the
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
	if _, err := signature.ParseKey(target.Key); signs(&target) && err != nil {
		t.Fatalf("rmtest: Key: %v", err)
	}
	s := newSuite(target)
	t.Cleanup(s.client.CloseIdleConnections)
	var left []string
	for _, c := range cases {
		if !c.applies(&s.target) {
			left = append(left, c.name)
		}
	}
	t.Logf("rmtest: %d of %d cases; not applicable to the target: %q", len(cases)-len(left), len(cases), left)
	for _, c := range cases {
		if c.applies(&s.target) {
			t.Run(c.name, func(t *testing.T) { c.run(&env{TB: t, suite: s}) })
		}
	}
}

// Cases returns the names of the cases that Run would run for a target.
func Cases(target Target) []string {
	var names []string
	for _, c := range cases {
		if c.applies(&target) {
			names = append(names, c.name)
		}
	}
	return names
}

// suite is the state shared by all cases. A restart may change base.
type suite struct {
	target Target
	client *http.Client
	base   string
}

func newSuite(target Target) *suite {
	if target.StepTimeout <= 0 {
		target.StepTimeout = 10 * time.Second
	}
	if target.Cluster == "" {
		// Always the same, for participants that bind their data to the first cluster they hear.
		target.Cluster = "c0ffee00c0ffee00c0ffee00c0ffee00"
	}
	client := http.Client{}
	if target.Client != nil {
		client = *target.Client
	}
	if client.Transport == nil {
		client.Transport = http.DefaultTransport
	}
	// Like a coordinator, do not follow redirects or decompress responses.
	client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	if t, ok := client.Transport.(*http.Transport); ok && !t.DisableCompression {
		t = t.Clone()
		t.DisableCompression = true
		client.Transport = t
	}
	return &suite{target: target, client: &client, base: strings.TrimRight(target.BaseURL, "/")}
}

// conformance is one case. needs is nil if the case applies to every participant.
type conformance struct {
	name  string
	needs func(t *Target) bool
	run   func(e *env)
}

func (c conformance) applies(t *Target) bool { return c.needs == nil || c.needs(t) }
