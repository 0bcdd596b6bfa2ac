//go:build integration

package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

// orders submits labeled transactions to nodes that forget them quickly, and remembers the outcomes that it saw.
type orders struct {
	t      *testing.T
	urls   []string
	client *http.Client
	next   atomic.Int64

	mu   sync.Mutex
	seen map[string]seenOutcome // by id
}

type seenOutcome struct {
	body, order string
	committed   bool
}

// archivedTxn is the part of a transaction's JSON that the tests of the history compare.
type archivedTxn struct {
	ID       string            `json:"id"`
	State    string            `json:"state"`
	Labels   map[string]string `json:"labels"`
	Archived bool              `json:"archived"`
	Replayed bool              `json:"replayed"`
}

func (a *archivedTxn) is(o seenOutcome) bool {
	return strings.HasPrefix(a.State, "commit") == o.committed && a.Labels["order"] == o.order
}

// newOrders registers bank-a and bank-b, which refuse every tenth order.
func newOrders(ctx context.Context, t *testing.T, urls ...string) *orders {
	bank := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		response := testkit.Agree(r.URL.Path)
		if body, _ := io.ReadAll(r.Body); bytes.Contains(body, []byte(`"refuse":true`)) {
			response = `{"vote":"no"}`
		}
		fmt.Fprint(w, response)
	}))
	t.Cleanup(bank.Close)
	for _, name := range []string{"bank-a", "bank-b"} {
		spec := fmt.Sprintf(`{"http":{"prepare":"%[1]s/prepare","commit":"%[1]s/commit","rollback":"%[1]s/rollback"}}`, bank.URL)
		awaitArchive(ctx, t, "a registration", func() error {
			if status, answer := testkit.Send(ctx, t, http.MethodPut, urls[0]+"/v1/services/"+name, spec); status >= 300 {
				return errors.New(answer)
			}
			return nil
		})
	}
	o := &orders{t: t, urls: urls, client: &http.Client{Transport: &http.Transport{}, Timeout: 10 * time.Second}, seen: map[string]seenOutcome{}}
	t.Cleanup(o.client.CloseIdleConnections)
	return o
}

func awaitArchive(ctx context.Context, t *testing.T, what string, check func() error) {
	t.Helper()
	testkit.EventuallyContext(ctx, t, func() error {
		if err := check(); err != nil {
			return fmt.Errorf("waiting for %s: %w", what, err)
		}
		return nil
	})
}

func (o *orders) post(url, body string) (got archivedTxn, ok bool) {
	resp, err := o.client.Post(url+"/v1/transactions", "application/json", strings.NewReader(body))
	if err != nil {
		return got, false
	}
	defer resp.Body.Close()
	ok = json.NewDecoder(resp.Body).Decode(&got) == nil
	return got, ok && (strings.HasPrefix(got.State, "commit") || strings.HasPrefix(got.State, "abort"))
}

// submit makes one attempt, and reports whether it saw an outcome. The id is almost old enough to expire, and the
// payload is large enough to cause snapshots.
func (o *orders) submit(number int64) bool {
	id := driver.NewIDAt(time.Now().Add(-8 * time.Second)).String()
	body := fmt.Sprintf(`{"id":%q,"labels":{"order":"%d"},"operations":[{"service":"bank-a","payload":{"refuse":%v,"note":%q},"locks":[{"key":"accounts/%d"}]},`+
		`{"service":"bank-b","payload":1,"locks":[{"key":"orders/%[2]d"}]}]}`, id, number, number%10 == 0, strings.Repeat("x", 4<<10), number%100)
	got, ok := o.post(o.urls[int(number)%len(o.urls)], body)
	if ok {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.seen[id] = seenOutcome{body, strconv.FormatInt(number, 10), strings.HasPrefix(got.State, "commit")}
	}
	return ok
}

// during collects 400 outcomes. It injects a fault after the first quarter, and waits for it before the last.
func (o *orders) during(ctx context.Context, fault func()) {
	collect := func(clients *sync.WaitGroup, each int) {
		for range 4 {
			clients.Go(func() {
				for left := each; left > 0 && ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
					if o.submit(o.next.Add(1)) {
						left--
					}
				}
			})
		}
	}
	var clients sync.WaitGroup
	collect(&clients, 25)
	clients.Wait()
	collect(&clients, 50)
	fault()
	clients.Wait()
	collect(&clients, 25)
	clients.Wait()
}

// audit searches for everything. It fails the test unless each outcome is found unchanged or lies in a reported gap,
// and returns how many are missing and how many are archived.
func (o *orders) audit(ctx context.Context, at *serveproc.Process) (missing, archived int) {
	o.t.Helper()
	found := map[string]archivedTxn{}
	var coverage []rest.HistoryCoverage
	for token, more := "", true; more; more = token != "" {
		var body []byte
		awaitArchive(ctx, o.t, "a page", func() (err error) {
			body, err = at.Get(ctx, "/v1/transactions?since=1h&page_size=1000&page_token="+token)
			return err
		})
		var page struct {
			Transactions []archivedTxn        `json:"transactions"`
			Next         string               `json:"next_page_token"`
			History      rest.HistoryCoverage `json:"history"`
		}
		if err := rest.DecodeResponse(body, &page); err != nil {
			o.t.Fatal(err)
		}
		for _, got := range page.Transactions {
			found[got.ID] = got
		}
		token, coverage = page.Next, append(coverage, page.History)
	}
	for text, seen := range o.seen {
		if got, ok := found[text]; ok {
			if !got.is(seen) {
				o.t.Errorf("order %s, committed %v, is now %+v", seen.order, seen.committed, got)
			} else if got.Archived {
				archived++
			}
			continue
		}
		missing++
		id, _ := txnid.Parse(text)
		began := time.UnixMilli(int64(id.UnixMs()))
		if !slices.ContainsFunc(coverage, func(c rest.HistoryCoverage) bool {
			return began.Before(c.CompleteSince.Time) ||
				slices.ContainsFunc(c.Gaps, func(g rest.HistoryGap) bool { return g.Shard == id.Shard(2) && !began.After(g.Until.Time) })
		}) {
			o.t.Fatalf("%s is neither found nor in %+v", text, coverage)
		}
	}
	return missing, archived
}

// awaitWhole waits until every node has archived every outcome.
func (o *orders) awaitWhole(ctx context.Context, at *serveproc.Process) {
	o.t.Helper()
	awaitArchive(ctx, o.t, "whole archives", func() error {
		var status rest.HistoryStatus
		body, err := at.Get(ctx, "/v1/history/status")
		if err != nil {
			return err
		}
		if err := rest.DecodeResponse(body, &status); err != nil {
			o.t.Fatal(err)
		}
		for _, n := range status.Nodes {
			if n.State != "ok" || len(n.Gaps) > 0 || !n.CompleteSince.IsZero() || n.Records < uint64(len(o.seen)) || n.Records != status.Nodes[0].Records {
				return fmt.Errorf("%d outcomes were seen: %s", len(o.seen), body)
			}
		}
		if missing, archived := o.audit(ctx, at); missing > 0 {
			o.t.Fatalf("%d outcomes are missing from archives without gaps", missing)
		} else if archived < len(o.seen) {
			return fmt.Errorf("%d of %d outcomes are archived", archived, len(o.seen))
		}
		return nil
	})
}

//tiers:deep
func TestEveryOutcomeIsArchivedOrInAGap(t *testing.T) {
	t.Parallel()
	flags := []string{"--retention", "1s", "--snapshot-bytes", "1MiB", "--history-bytes", "1MiB"}
	c := clusterOf(t, serveproc.NewPlainCluster, 2, flags...)
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	testkit.NoError(t, c.Start(ctx))
	o := newOrders(ctx, t, c.URLs()...)

	t.Log("a leader is killed, and then all nodes at once")
	o.during(ctx, func() {
		leader, err := c.AwaitLeader(ctx, 1, nil)
		testkit.NoError(t, err)
		leader.Kill()
		_, err = c.AwaitLeader(ctx, 1, leader)
		testkit.NoError(t, errors.Join(err, leader.Start(ctx)))
	})
	o.audit(ctx, c.Nodes[0])
	o.during(ctx, func() { c.Close(); testkit.NoError(t, c.Start(ctx)) })
	o.awaitWhole(ctx, c.Nodes[1])

	t.Log("a disk is full, and then has space again")
	o.during(ctx, func() {
		c.Nodes[1].Kill()
		testkit.NoError(t, c.Nodes[1].Start(ctx, "ASSENT_MIN_FREE_SPACE=900TiB"))
	})
	o.audit(ctx, c.Nodes[1])
	awaitArchive(ctx, t, "the history to free its disk space", func() error {
		if files, _ := filepath.Glob(filepath.Join(c.Nodes[1].Data, "history", "*", "*", "*.rec")); len(files) > 0 {
			return fmt.Errorf("it still has %q", files)
		}
		return nil
	})
	command(ctx, t, c.binary, "the disk is nearly full", "history", "status", "--url", c.Nodes[0].URL)
	c.Nodes[1].Kill()
	testkit.NoError(t, c.Nodes[1].Start(ctx))
	o.audit(ctx, c.Nodes[1])
	o.awaitWhole(ctx, c.Nodes[1])

	t.Log("a node is lost and replaced")
	join := c.members(ctx)[0].Peer
	o.during(ctx, func() {
		c.Nodes[2].Kill()
		awaitArchive(ctx, t, "the removal", func() error {
			return exec.CommandContext(ctx, c.binary, "cluster", "remove", "n3", "--url", c.Nodes[0].URL).Run()
		})
		n4, err := serveproc.New(c.binary, filepath.Join(c.dir, "n4"), append(flags, "--node", "n4", "--peer", porttest.Address(t), "--join", join)...)
		testkit.NoError(t, err)
		n4.Name, c.Nodes[2] = "n4", n4
		testkit.NoError(t, n4.Start(ctx))
	})
	o.audit(ctx, c.Nodes[2])
	o.awaitWhole(ctx, c.Nodes[2])
	retried := 0
	for _, seen := range o.seen {
		awaitArchive(ctx, t, "a retry's outcome", func() error {
			got, ok := o.post(c.Nodes[2].URL, seen.body)
			if !ok {
				return errors.New("no outcome")
			}
			if !got.is(seen) || !got.Replayed || !got.Archived {
				t.Errorf("a retry of order %s got %+v", seen.order, got)
			}
			return nil
		})
		if retried++; retried == 50 {
			break
		}
	}

	t.Log("every copy of some records is lost")
	cursor := filepath.Join(c.dir, "cursor")
	c.Close()
	for _, n := range c.Nodes {
		files, _ := filepath.Glob(filepath.Join(n.Data, "history", "*", "1", "*.rec"))
		for _, name := range files[1:] {
			testkit.NoError(t, os.Remove(name))
		}
	}
	testkit.NoError(t, c.Start(ctx))
	if missing, _ := o.audit(ctx, c.Nodes[0]); missing == 0 {
		t.Error("nothing was lost")
	}
	awaitArchive(ctx, t, "an export that reports the gap", func() error {
		export := exec.CommandContext(ctx, c.binary, "history", "export", "--cursor-file", cursor, "--url", c.Nodes[0].URL)
		var said strings.Builder
		export.Stderr = &said
		if err := export.Run(); export.ProcessState.ExitCode() != 1 || !strings.Contains(said.String(), "of shard 1") {
			return errors.Join(err, errors.New("it said: "+said.String()))
		}
		return nil
	})
}

func TestHistoryGuide(t *testing.T) {
	t.Parallel()
	binary, dir := build(t), t.TempDir()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	node := serve(ctx, t, binary, filepath.Join(dir, "data"), "--retention", "1s")
	o := newOrders(ctx, t, node.URL)
	for _, number := range []int64{4711, 107, 10} { // the second locks accounts/7, and the third aborts
		awaitArchive(ctx, t, "an outcome", func() error {
			if !o.submit(number) {
				return errors.New("no outcome")
			}
			return nil
		})
	}
	o.awaitWhole(ctx, node)

	script := strings.Join(blocks(t, "docs/guides/history.md", "sh", ""), "\n")
	shell := exec.CommandContext(ctx, "bash", "-c", "set -euo pipefail\nassent() { \"$BINARY\" \"$@\"; }\n"+script+script)
	shell.Dir, shell.Env = dir, append(os.Environ(), "ASSENT_URL="+node.URL, "BINARY="+binary)
	out, err := shell.CombinedOutput()
	exported, _ := os.ReadFile(filepath.Join(dir, "history.jsonl"))
	if err != nil || !bytes.Contains(out, []byte("node-1")) {
		t.Fatalf("%v\n%s", err, out)
	}
	for id := range o.seen { // each is found by one search in each of the two runs, and exported once
		if bytes.Count(out, []byte(id)) != 2 || bytes.Count(exported, []byte(id)) != 1 {
			t.Errorf("%s:\n%s\n%s", id, out, exported)
		}
	}
}
