package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/freeport"
	"github.com/assent-tx/assent/participant"
	"github.com/assent-tx/assent/rm/rmtest"
)

// tally is an in-memory database whose operations increment counters:
// {"count":"apples","by":1}.
type tally struct {
	mu      sync.Mutex
	cluster string
	counts  map[string]int
	rows    map[string]*tallyRow
}

// tallyRow records a branch. A refused branch counts as rolled back.
type tallyRow struct {
	participant.InDoubt
	outcome participant.Outcome
	digest  string
	work    []tallyWork
}

type tallyWork struct {
	Count string `json:"count"`
	By    int    `json:"by"`
}

// tallySettings configure an agent for one of several tallies.
type tallySettings struct {
	DSN   string `name:"dsn" required:"" group:"database" help:"Name of the tally."`
	Limit int    `default:"10" group:"database" help:"What an operation may count by."`

	tallies map[string]*tally
}

func tallyKind(names ...string) (agent.Kind, map[string]*tally) {
	tallies := map[string]*tally{}
	for _, name := range names {
		tallies[name] = &tally{counts: map[string]int{}, rows: map[string]*tallyRow{}}
	}
	return agent.Kind{Name: "tally", Help: "Dress a tally.", Settings: func() agent.Opener { return &tallySettings{tallies: tallies} }}, tallies
}

// Validate implements agent.Opener.
func (s *tallySettings) Validate() error {
	if s.tallies[s.DSN] == nil {
		return fmt.Errorf("there is no tally %q", s.DSN)
	}
	return nil
}

// openTally is a tally with the settings of its agent.
type openTally struct {
	*tally
	limit int
}

// Open implements agent.Opener.
func (s *tallySettings) Open(context.Context, *agent.Environment) (agent.Backend, error) {
	return &openTally{s.tallies[s.DSN], s.Limit}, nil
}

func (t *openTally) Prepare(_ context.Context, c *participant.Call) (participant.Vote, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.cluster == "" {
		t.cluster = c.Cluster
	}
	if reason := c.Mismatch(); reason != "" {
		return participant.Vote{Vote: "no", Reason: reason}, nil
	}
	row := t.rows[branchOf(c)]
	if row == nil {
		row = newTallyRow(c, participant.OutcomePrepared)
		for _, payload := range c.Operations {
			var work tallyWork
			if err := json.Unmarshal(payload, &work); err != nil || work.By > t.limit {
				row.outcome = participant.OutcomeRolledBack
			}
			row.work = append(row.work, work)
		}
		t.rows[branchOf(c)] = row
	}
	if row.outcome == participant.OutcomeRolledBack || row.digest != c.Digest {
		return participant.Vote{Vote: "no", Reason: "it cannot be counted"}, nil
	}
	return participant.Vote{Vote: "yes"}, nil
}

func newTallyRow(c *participant.Call, outcome participant.Outcome) *tallyRow {
	return &tallyRow{
		InDoubt: participant.InDoubt{Transaction: c.Transaction, Branch: c.Branch, SinceMs: time.Now().UnixMilli()},
		outcome: outcome, digest: c.Digest,
	}
}

func branchOf(c *participant.Call) string { return fmt.Sprintf("%s/%010d", c.Transaction, c.Branch) }

func (t *openTally) Finish(_ context.Context, c *participant.Call) (participant.Outcome, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	row := t.rows[branchOf(c)]
	switch {
	case row == nil && c.Phase == participant.PhaseCommit:
		return participant.OutcomeUnknown, nil
	case row == nil:
		row = newTallyRow(c, participant.OutcomeRolledBack) // a later prepare is refused
		t.rows[branchOf(c)] = row
	case row.outcome == participant.OutcomePrepared && c.Phase == participant.PhaseRollback:
		row.outcome = participant.OutcomeRolledBack
	case row.outcome == participant.OutcomePrepared:
		row.outcome = participant.OutcomeCommitted
		for _, work := range row.work {
			t.counts[work.Count] += work.By
		}
	}
	return row.outcome, nil
}

func (t *openTally) Status(_ context.Context, c *participant.Call) (participant.Outcome, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if row := t.rows[branchOf(c)]; row != nil {
		return row.outcome, nil
	}
	return participant.OutcomeUnknown, nil
}

func (t *openTally) InDoubt(_ context.Context, transaction string, branch uint32, limit int) (list []participant.InDoubt, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	after := branchOf(&participant.Call{Transaction: transaction, Branch: branch})
	for _, key := range slices.Sorted(maps.Keys(t.rows)) {
		if row := t.rows[key]; key > after && row.outcome == participant.OutcomePrepared && len(list) < limit {
			list = append(list, row.InDoubt)
		}
	}
	return list, nil
}

func (t *openTally) Registration(base string) participant.Registration {
	return participant.Registration{
		HTTP:         participant.Endpoints{Prepare: base + "/prepare", Commit: base + "/commit", Rollback: base + "/rollback", Status: base + "/status"},
		Capabilities: []string{"tombstone", "list_in_doubt"},
	}
}

func (t *openTally) Cluster(context.Context) (string, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.cluster, nil
}

func (t *openTally) Rebind(_ context.Context, from, to string) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.cluster != from {
		return errors.New("the tally is another's")
	}
	t.cluster = to
	return nil
}

func (t *openTally) Close() {}

func (t *tally) count(name string) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.counts[name]
}

// A new kind of database needs only a package and a table entry. It then has a command whose
// agent conforms to the participant contract.
func TestNewDatabaseKindConforms(t *testing.T) {
	kind, tallies := tallyKind("fruit")
	known := append(slices.Clone(databases), kind)
	var end func()
	begin := func() string {
		ctx, cancel := context.WithCancel(t.Context())
		read, write := io.Pipe()
		done := make(chan int, 1)
		go func() {
			done <- runWith(ctx, []string{"agent", "tally", "--service", "shop", "--dsn", "fruit", "--limit", "5", "--coordinator", "http://127.0.0.1:1"},
				&streams{strings.NewReader(""), write, io.Discard}, known)
			_ = write.Close()
		}()
		line, err := bufio.NewReader(read).ReadString('\n')
		end = sync.OnceFunc(func() {
			cancel()
			if code := <-done; code != exitOK {
				t.Errorf("exit code %d", code)
			}
		})
		_, url, ok := strings.Cut(strings.TrimSpace(line), "agent of shop serves at ")
		if err != nil || !ok {
			end()
			t.Fatalf("%q, %v", line, err)
		}
		return url + "/assent"
	}
	base := begin()
	t.Cleanup(func() { end() })
	payload := func(name string, by int) json.RawMessage {
		return json.RawMessage(fmt.Sprintf(`{"count":%q,"by":%d}`, name, by))
	}
	rmtest.Run(t, rmtest.Target{
		Service: "shop", BaseURL: base,
		Succeed: func(marker string) json.RawMessage { return payload(marker, 1) },
		Refuse:  func(marker string) json.RawMessage { return payload(marker, 6) },
		Effects: func(_ context.Context, marker string) (int, error) { return tallies["fruit"].count(marker), nil },
		Restart: func(context.Context) (string, error) {
			end()
			return begin(), nil
		},
		NoTerms: true, NoTokens: true, NoForget: true,
	})
	http.DefaultTransport.(*http.Transport).CloseIdleConnections()
}

// A new kind of database also works in the settings file of `assent serve` and in `assent
// agent rebind`.
func TestNewDatabaseKindInServeAndRebind(t *testing.T) {
	kind, tallies := tallyKind("fruit", "nuts")
	known := append(slices.Clone(databases), kind)
	address, err := freeport.Address()
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("ASSENT_URL", "http://"+address)
	file := filepath.Join(t.TempDir(), "assent.yaml")
	text := "agents:\n- tally: {service: fruit, dsn: fruit}\n- tally:\n    service: nuts\n    dsn: nuts\n    limit: 2\n"
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done, logged := make(chan int, 1), &testkit.LogBuffer{}
	go func() {
		done <- runWith(ctx, []string{"serve", "--config", file, "--data", t.TempDir(), "--http", address, "--grpc", ""}, &streams{strings.NewReader(""), io.Discard, logged}, known)
	}()
	defer func() { cancel(); <-done }()
	if !testkit.Poll(func() bool { return strings.Count(logged.String(), "msg=registered") >= 2 }) {
		t.Fatalf("the agents are not registered:\n%s", logged)
	}
	for by, want := range map[int]int{2: exitOK, 3: exitFailed} { // 3 exceeds the limit of one tally
		op := fmt.Sprintf(`={"count":"all","by":%d}`, by)
		if code, out, errText := assent(t, "", "txn", "submit", "--wait", "completed", "--op", "fruit"+op, "--op", "nuts"+op); code != want {
			t.Errorf("by %d: exit code %d, want %d\n%s%s", by, code, want, out, errText)
		}
	}
	if f, n := tallies["fruit"].count("all"), tallies["nuts"].count("all"); f != 2 || n != 2 {
		t.Errorf("counts = %d and %d, want 2 and 2", f, n)
	}
	rebind := func(flags ...string) (code int, text string) {
		var out strings.Builder
		code = runWith(t.Context(), append([]string{"agent", "rebind", "--kind", "tally", "--dsn", "fruit"}, flags...), &streams{strings.NewReader(""), &out, &out}, known)
		http.DefaultTransport.(*http.Transport).CloseIdleConnections()
		return code, out.String()
	}
	if code, text := rebind(); code != exitOK || !strings.Contains(text, "belongs to this coordinator") {
		t.Errorf("%d\n%s", code, text)
	}
	tallies["fruit"].cluster = strings.Repeat("d", 32)
	if code, text := rebind(); code != exitOK || !strings.Contains(text, "now belongs") || tallies["fruit"].cluster != tallies["nuts"].cluster {
		t.Errorf("%d\n%s", code, text)
	}
}
