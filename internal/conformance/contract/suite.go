// Package contract has the conformance cases for participants and actions.
//
// They are written against the documented protocol and share no code with the SDK. They interpret responses
// with the coordinator's own code, so a participant passes only if the coordinator understands it. Each case
// creates its own transactions and effects, so cases can run concurrently, and beside other data.
package contract

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/conformance"
	"github.com/assent-tx/assent/internal/node/rm/remote"
	"github.com/assent-tx/assent/internal/protocol/signature"
)

// DefaultCluster is always the same, for participants that bind their data to the first cluster that calls.
const DefaultCluster = "c0ffee00c0ffee00c0ffee00c0ffee00"

// Payload builds a payload whose effects are counted under marker.
type Payload = func(marker string) json.RawMessage

// Target is the participant under test. rmtest.Target describes the fields that it has too. Cases are skipped if
// a payload or feature that they need is missing.
type Target struct {
	Service, BaseURL, Cluster, Key string
	Client                         *http.Client
	StepTimeout                    time.Duration

	Succeed, Refuse, ReadOnly, Results, Observe Payload
	Effects, Reserved                           func(ctx context.Context, marker string) (int, error)
	Restart                                     func(ctx context.Context) (baseURL string, err error)

	OnePhase, Execute, InDoubt, OneOpen                    bool
	NoTerms, NoTokens, NoForget, NoStatus, VolatileResults bool

	// Codes means that the payloads that refuse do so with a code.
	Codes bool
	// Positions means that a no vote names the operation that was refused.
	Positions bool
	// TrustsDigest means that the service stores the digest of a prepare without computing it from the payloads.
	TrustsDigest bool

	// URLs replaces BaseURL for the routes that it has, such as "prepare", "in-doubt" and "actions/NAME/do".
	URLs map[string]string
	// Copy returns the URLs of a second process on the same data. It may be called concurrently.
	Copy func(ctx context.Context) (urls map[string]string, err error)

	Identity     string // the registered identity, sent in every call
	Incarnations bool   // it rejects replaced incarnations; the suite then raises that of Cluster
	OneCluster   bool   // it rejects every cluster but the first

	// These payloads add one effect, and then fail, violate a constraint, time out on a lock, hide an SQL error,
	// or commit the local transaction.
	Throw, Violate, Conflict, Swallow, Commit Payload
	// Slow adds one effect, and then waits inside the local transaction.
	Slow func(marker string, d time.Duration) json.RawMessage
	// Echo adds one effect and returns the whole payload, which includes the given JSON text.
	Echo func(marker, data string) json.RawMessage
	// Invalid holds payloads that the participant cannot interpret.
	Invalid []json.RawMessage

	Action Action

	// External is an action without a tombstone, whose do returns its idempotency key.
	External Action
	// Contracts means that it has the typed handlers bill and pay, and obeys Assent-On-Misfit.
	Contracts bool
	// Timeouts holds the registered timeout of each action, or 0.
	Timeouts map[string]time.Duration
	// Block runs a query on the application's pool that waits for every prepared branch. Blocked counts such queries.
	Block   func(ctx context.Context) error
	Blocked func(ctx context.Context) (int, error)
}

// Suite is the state that the cases of one target share. Its fields change only while a single case is running.
type Suite struct {
	target      Target
	client      *http.Client
	base        string
	incarnation uint32

	signedGRPC, unsignedGRPC *remote.Transport // nil without a gRPC action
}

// New returns the suite for a target. The caller must Close it after running cases.
func New(target *Target) *Suite {
	s := &Suite{target: *target, client: &http.Client{}, base: strings.TrimRight(target.BaseURL, "/")}
	if s.target.StepTimeout <= 0 {
		s.target.StepTimeout = 10 * time.Second
	}
	s.target.Cluster = cmp.Or(target.Cluster, DefaultCluster)
	// The incarnation follows the clock, so that the suite can run again on the same data.
	const epochMs, tickMs = 1_700_000_000_000, 250
	s.incarnation = uint32((time.Now().UnixMilli() - epochMs) / tickMs)
	if target.Client != nil {
		*s.client = *target.Client
	}
	if s.client.Transport == nil {
		s.client.Transport = http.DefaultTransport
	}
	// Like a coordinator, do not follow redirects or decompress responses.
	s.client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	if t, ok := s.client.Transport.(*http.Transport); ok && !t.DisableCompression {
		t = t.Clone()
		t.DisableCompression = true
		s.client.Transport = t
	}
	if target.Action.GRPC != nil {
		var signing remote.Config
		if key, err := signature.ParseKey(target.Key); err == nil {
			signing.ServiceKeys = []signature.Key{key}
		}
		s.signedGRPC, s.unsignedGRPC = remote.New(signing), remote.New(remote.Config{})
	}
	return s
}

// Close closes the suite's connections.
func (s *Suite) Close() {
	s.client.CloseIdleConnections()
	if s.signedGRPC != nil {
		s.signedGRPC.Close()
		s.unsignedGRPC.Close()
	}
}

// token returns the fencing token of the given grant.
func (s *Suite) token(grant int) string {
	if !s.target.Incarnations { // without an incarnation, which would affect the participant's real traffic
		return fmt.Sprintf("%08d", grant)
	}
	return tokenOf(s.incarnation, grant)
}

func tokenOf(incarnation uint32, grant int) string {
	return fmt.Sprintf("%08x-%016x-%016x", incarnation, 1, grant)
}

func (s *Suite) restart() error {
	ctx, cancel := context.WithTimeout(context.Background(), 6*s.target.StepTimeout)
	defer cancel()
	base, err := s.target.Restart(ctx)
	if err != nil {
		return err
	}
	s.base = strings.TrimRight(base, "/")
	s.client.CloseIdleConnections()
	return nil
}

// branchCase is one case for prepared branches.
type branchCase struct {
	name, doc string
	needs     []feature
	alone     bool
	run       func(e *env)
}

// BranchCases returns the cases for prepared branches.
func (s *Suite) BranchCases() []conformance.Case {
	var list []conformance.Case
	for _, c := range cases {
		list = append(list, conformance.Case{
			Name: c.name, Doc: c.doc, Alone: c.alone, Skip: s.missing(prepares, c.needs),
			Run: func(t *conformance.T) { c.run(&env{T: t, suite: s}) },
		})
	}
	return list
}

// ActionCases returns the cases for the target's action.
func (s *Suite) ActionCases() []conformance.Case {
	var list []conformance.Case
	for _, c := range actionCases {
		list = append(list, conformance.Case{
			Name: c.name, Doc: c.doc, Alone: c.alone, Skip: s.missing(acts, c.needs),
			Run: func(t *conformance.T) { c.run(&actionEnv{&env{T: t, suite: s}, &s.target.Action}) },
		})
	}
	return list
}

// missing names the first feature that the target lacks, or returns "".
func (s *Suite) missing(basic feature, others []feature) string {
	for _, f := range append([]feature{basic}, others...) {
		if !f.has(&s.target) {
			return "needs " + f.name
		}
	}
	return ""
}

// feature is something that a target may lack.
type feature struct {
	name string
	has  func(t *Target) bool
}

var (
	prepares     = feature{"prepared operations", func(t *Target) bool { return t.Succeed != nil }}
	onePhase     = feature{"one_phase", func(t *Target) bool { return t.OnePhase }}
	readOnly     = feature{"read_only and the operation read", func(t *Target) bool { return t.ReadOnly != nil }}
	executes     = feature{"execute", func(t *Target) bool { return t.Execute }}
	manyOpen     = feature{"several open branches", func(t *Target) bool { return !t.OneOpen }}
	observes     = feature{"the operation read", func(t *Target) bool { return t.Observe != nil }}
	hasStatus    = feature{"status", func(t *Target) bool { return !t.NoStatus }}
	lists        = feature{"in_doubt", func(t *Target) bool { return t.InDoubt }}
	results      = feature{"results", func(t *Target) bool { return t.Results != nil }}
	signs        = feature{"a signing key", func(t *Target) bool { return t.Key != "" }}
	restarts     = feature{"a way to restart", func(t *Target) bool { return t.Restart != nil }}
	copies       = feature{"a registration as an instance", func(t *Target) bool { return t.Copy != nil }}
	identifies   = feature{"an identity", func(t *Target) bool { return t.Identity != "" }}
	digests      = feature{"a service that computes the digest", func(t *Target) bool { return !t.TrustsDigest }}
	terms        = feature{"the feature terms", func(t *Target) bool { return !t.NoTerms }}
	tokens       = feature{"the feature tokens", func(t *Target) bool { return !t.NoTokens }}
	forgets      = feature{"the feature forget", func(t *Target) bool { return !t.NoForget }}
	incarnations = feature{"the feature incarnations", func(t *Target) bool { return t.Incarnations }}
	oneCluster   = feature{"the feature one_cluster", func(t *Target) bool { return t.OneCluster }}
	throws       = feature{"the operation throw", func(t *Target) bool { return t.Throw != nil }}
	violates     = feature{"the operation violate", func(t *Target) bool { return t.Violate != nil }}
	conflicts    = feature{"the operation conflict", func(t *Target) bool { return t.Conflict != nil }}
	swallows     = feature{"the operation swallow", func(t *Target) bool { return t.Swallow != nil }}
	commits      = feature{"the operation commit", func(t *Target) bool { return t.Commit != nil }}
	slow         = feature{"the operation slow", func(t *Target) bool { return t.Slow != nil }}
	echoes       = feature{"an operation that returns its payload", func(t *Target) bool { return t.Echo != nil }}
	hasInvalid   = feature{"invalid payloads", func(t *Target) bool { return len(t.Invalid) > 0 }}

	acts     = feature{"an action", func(t *Target) bool { return t.Action.Succeed != nil }}
	messages = feature{"an identity, or a gRPC action without an undo", func(t *Target) bool {
		return t.Identity != "" || t.Action.GRPC != nil && !t.Action.hasUndo()
	}}
	overHTTP       = feature{"an HTTP action", func(t *Target) bool { return t.Action.GRPC == nil }}
	compensates    = feature{"an undo", func(t *Target) bool { return t.Action.hasUndo() }}
	undoes         = feature{"an undo with a tombstone", func(t *Target) bool { return t.Action.Undo }}
	validates      = feature{"validate", func(t *Target) bool { return t.Action.Invalid != nil }}
	atMostOnce     = feature{"an action that takes effect once", func(t *Target) bool { return !t.Action.AtLeastOnce }}
	actionRefuses  = feature{"the action's payload refuse", func(t *Target) bool { return t.Action.Refuse != nil }}
	actionThrows   = feature{"the action's payload throw", func(t *Target) bool { return t.Action.Throw != nil }}
	actionSwallows = feature{"the action's payload swallow", func(t *Target) bool { return t.Action.Swallow != nil }}
)

// The sections of the documentation that state the requirements.
const (
	protocolDoc   = "reference/participant-protocol.md#"
	contractDoc   = protocolDoc + "the-contract"
	requestsDoc   = protocolDoc + "requests"
	echoDoc       = protocolDoc + "echoing-the-identity"
	limitsDoc     = protocolDoc + "limits"
	malformedDoc  = protocolDoc + "malformed-calls"
	prepareDoc    = protocolDoc + "prepare"
	commitDoc     = protocolDoc + "commit"
	rollbackDoc   = protocolDoc + "rollback"
	statusDoc     = protocolDoc + "status"
	retriesDoc    = protocolDoc + "retries-and-ordering"
	conflictsDoc  = protocolDoc + "conflicts"
	staleDoc      = protocolDoc + "stale-calls"
	forgetDoc     = protocolDoc + "deleting-old-rows"
	signedDoc     = protocolDoc + "signed-calls"
	listingDoc    = protocolDoc + "listing-prepared-branches"
	executeDoc    = protocolDoc + "execute"
	actionDoc     = "guides/sagas.md#the-contract"
	tombstoneDoc  = "guides/sagas.md#when-the-outcome-is-unknown"
	validationDoc = "guides/outbox.md#validation"
	instancesDoc  = "guides/services.md#how-calls-are-routed"
	operationsDoc = "reference/conformance.md#operations"
	featuresDoc   = "reference/conformance.md#routes-for-the-suite"
)
