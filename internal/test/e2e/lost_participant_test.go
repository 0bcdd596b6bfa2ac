//go:build integration

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// ledgerChild is `assent ledger` with a book on disk.
type ledgerChild struct {
	child
	url string
}

func newLedgerChild(t *testing.T, name, coordinator string) *ledgerChild {
	t.Helper()
	dir, address := t.TempDir(), porttest.Address(t)
	return &ledgerChild{url: "http://" + address, child: child{
		args: []string{"ledger", "--name", name, "--dir", dir, "--listen", address, "--coordinator", coordinator},
		log:  filepath.Join(dir, "log"),
	}}
}

func (l *ledgerChild) balance(ctx context.Context, account int) string {
	_, text, err := testkit.Request{URL: fmt.Sprint(l.url, "/accounts/", account)}.Do(ctx)
	if err != nil {
		return err.Error()
	}
	return text
}

// A participant dies with a prepared branch, which the operator settles. Its keys are released
// and it can be removed. If it returns after all, it receives the decision.
func TestSettlingALostParticipantReleasesItsKeys(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	binary := build(t)
	proc := serve(ctx, t, binary, filepath.Join(t.TempDir(), "coordinator"), "--shards", "3")
	run := func(args ...string) (string, error) {
		out, err := exec.CommandContext(ctx, binary, append(args, "--url", proc.URL)...).CombinedOutput()
		return string(out), err
	}
	assent := func(says string, args ...string) string {
		t.Helper()
		return command(ctx, t, binary, says, append(args, "--url", proc.URL)...)
	}
	await := func(says string, ask func() string) {
		t.Helper()
		testkit.EventuallyContext(ctx, t, func() error {
			if said := ask(); !strings.Contains(said, says) {
				return fmt.Errorf("%q is missing from:\n%s", says, said)
			}
			return nil
		})
	}
	type transaction struct {
		ID, State string
		Releases  []string
	}
	read := func(text string) (v transaction) {
		t.Helper()
		if err := json.Unmarshal([]byte(text), &v); err != nil {
			t.Fatalf("%v: %s", err, text)
		}
		return v
	}

	lost, kept := newLedgerChild(t, "lost", proc.URL), newLedgerChild(t, "kept", proc.URL)
	for _, l := range []*ledgerChild{lost, kept} {
		l.start(t, binary)
		t.Cleanup(l.kill)
	}
	registered(ctx, t, proc, []string{"lost", "kept"})
	var once sync.Once
	killed := make(chan struct{})
	deadly := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		once.Do(func() { lost.kill(); close(killed) })
		panic(http.ErrAbortHandler)
	}))
	t.Cleanup(deadly.Close)
	assent("", "service", "put", "lost", "--prepare", lost.url+"/assent/prepare", "--commit", deadly.URL, "--rollback", deadly.URL,
		"--capability", "one_phase", "--capability", "read_only", "--capability", "list_in_doubt", "--capability", "tombstone")

	pay := []string{
		"txn", "submit", "--op", `kept={"transfer":"t1","account":1,"amount":-30}`, "--lock", "kept=accounts/1",
		"--op", `lost={"transfer":"t1","account":2,"amount":30}`, "--lock", "lost=accounts/2",
	}
	id := read(assent("", append(pay, "--output", "json")...)).ID
	await("last error", func() string { out, _ := run("txn", "get", id); return out })
	if out, err := run("txn", "settle", id, "1", "committed", "--reason", "a mistake"); err == nil {
		t.Fatalf("settling a finished branch succeeded: %s", out)
	}
	settle := []string{"txn", "settle", id, "2", "committed", "--reason", "the disk is gone, and the money booked by hand"}
	assent("lost/accounts/2", append(settle, "--dry-run")...)
	if held := assent("", "locks", "--service", "lost"); !strings.Contains(held, id) {
		t.Fatalf("nothing is held after a dry run:\n%s", held)
	}
	assent("lost/accounts/2", settle...)
	await("committed", func() string { return read(assent("", append(settle, "--output", "json")...)).State })
	await("no locks", func() string {
		if out := assent("", "locks", "--service", "lost"); strings.Contains(out, id) {
			return out
		}
		return "no locks"
	})
	assent(`"amount":30`, "txn", "get", id)
	assent(id, "txn", "list", "--state", "hazard")
	assent("", "service", "delete", "lost")

	// The participant returns with its data intact.
	<-killed
	lost.start(t, binary)
	await(`"balance":130`, func() string { return lost.balance(ctx, 2) })
	assent("booked twice", "txn", "resolve", id, "--note", "it was booked twice, and is put right")
}
