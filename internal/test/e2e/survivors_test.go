//go:build integration

package e2e

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

// operator runs commands, and checks their exit codes and output.
type operator struct {
	t      *testing.T
	ctx    context.Context //nolint:containedctx // it lives as long as the test
	binary string
}

func newOperator(t *testing.T) operator {
	t.Helper()
	binary := build(t) // before the deadline starts: a cold build takes minutes
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	t.Cleanup(cancel)
	return operator{t, ctx, binary}
}

func (o operator) try(args string, code int, want ...string) error {
	cmd := exec.CommandContext(o.ctx, o.binary, strings.Fields(args)...)
	out, err := cmd.CombinedOutput()
	if err != nil && !errors.As(err, new(*exec.ExitError)) {
		return err
	}
	text := strings.Join(strings.Fields(string(out)), " ")
	lacks := func(w string) bool { return !strings.Contains(text, w) }
	if got := cmd.ProcessState.ExitCode(); got != code || slices.ContainsFunc(want, lacks) {
		return fmt.Errorf("assent %s: exit code %d, want %d and %q in:\n%s", args, got, code, want, out)
	}
	return nil
}

func (o operator) run(args string, code int, want ...string) {
	o.t.Helper()
	if err := o.try(args, code, want...); err != nil {
		o.t.Fatal(err)
	}
}

func (o operator) await(args string, code int, want ...string) {
	o.t.Helper()
	testkit.EventuallyContext(o.ctx, o.t, func() error { return o.try(args, code, want...) })
}

// fingerprint returns the modification time of everything in a directory, and the hash of each file.
func fingerprint(t *testing.T, dir string) map[string]string {
	t.Helper()
	all := map[string]string{}
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := entry.Info()
		var content []byte
		if err == nil && !entry.IsDir() {
			content, err = os.ReadFile(path)
		}
		if err == nil {
			all[path] = fmt.Sprintf("%v %x", info.ModTime(), sha256.Sum256(content))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// splitTransfer is the two banks of one transfer, and a mail service. It holds back the credit's vote until vote is
// closed. The credit and the mail service are unavailable to later leaders, until the restore.
type splitTransfer struct {
	asked, vote chan struct{}

	mu       sync.Mutex
	voted    bool
	restored bool
	outcomes map[string]string // by bank
	mails    []string
}

func (s *splitTransfer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	service, phase, _ := strings.Cut(r.URL.Path[1:], "/")
	s.mu.Lock()
	defer s.mu.Unlock()
	w.Header().Set("Content-Type", "application/json")
	switch {
	case service == "credit" && phase == "prepare" && !s.voted:
		s.voted = true
		close(s.asked)
		s.mu.Unlock()
		select {
		case <-s.vote:
		case <-r.Context().Done():
		}
		s.mu.Lock()
		fmt.Fprint(w, `{"vote":"yes"}`)
	case service != "debit" && !s.restored:
		w.WriteHeader(http.StatusServiceUnavailable)
	case service == "mail":
		s.mails = append(s.mails, string(body))
	case phase == "prepare" && s.outcomes[service] == "rolled_back":
		fmt.Fprint(w, `{"vote":"no","reason":"rolled back"}`)
	case phase == "prepare":
		fmt.Fprint(w, `{"vote":"yes"}`)
	default:
		if s.outcomes[service] == "" {
			s.outcomes[service] = map[string]string{"commit": "committed", "rollback": "rolled_back"}[phase]
		}
		fmt.Fprintf(w, `{"outcome":%q}`, s.outcomes[service])
	}
}

func (s *splitTransfer) shows(want string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if got := fmt.Sprint(s.outcomes, slices.Compact(slices.Clone(s.mails))); got != want {
		return fmt.Errorf("the services have %s, want %s", got, want)
	}
	return nil
}

// A leader is cut off just before it logs a commit. The majority aborts that transfer, rolls back half of it, and is lost.
// A cluster that is restored from the old leader must not commit the other half, and sends what no backup had.
func TestSurvivorWithAnUncommittedTailIsRestored(t *testing.T) {
	t.Parallel()
	o, c := newOperator(t), newCluster(t, 2)
	if err := c.Start(o.ctx); err != nil {
		t.Fatal(err)
	}
	services := &splitTransfer{asked: make(chan struct{}), vote: make(chan struct{}), outcomes: map[string]string{}}
	server := httptest.NewServer(services)
	t.Cleanup(server.Close)
	at := func(p *serveproc.Process) string { return " --url " + p.URL }
	for _, bank := range []string{"debit", "credit"} {
		urls := strings.ReplaceAll(" --prepare @/prepare --commit @/commit --rollback @/rollback", "@", server.URL+"/"+bank)
		o.await("service put "+bank+urls+" --prepare-timeout 1m"+at(c.Nodes[0]), 0)
	}
	o.await("service put mail --action send="+server.URL+"/mail/send"+at(c.Nodes[0]), 0)
	mail, transfer := driver.NewID().WithHome(1, 2).String(), driver.NewID().WithHome(0, 2).String()
	o.await(`txn submit --op mail/send="receipt" --id `+mail+at(c.Nodes[0]), 0)
	o.await("txn submit --wait none --timeout 5m --op debit=-30 --op credit=30 --id "+transfer+at(c.Nodes[0]), 0)
	select {
	case <-services.asked:
	case <-o.ctx.Done():
		t.Fatal("the transfer is never prepared")
	}
	if err := c.Converged(o.ctx); err != nil {
		t.Fatal(err)
	}
	survivor, err := c.AwaitLeader(o.ctx, 0, nil)
	if err != nil {
		t.Fatal(err)
	}
	lost := c.Others(survivor)
	for _, p := range lost {
		c.Links.Set(survivor.Name, p.Name, serveproc.Link{Cut: true})
	}
	close(services.vote)
	o.await("txn rollback "+transfer+at(lost[0]), 0)
	testkit.EventuallyContext(o.ctx, t, func() error { return services.shows("map[debit:rolled_back] []") })
	for _, p := range lost {
		p.Kill()
	}

	file, data := filepath.Join(c.dir, "salvaged.backup"), filepath.Join(c.dir, "restored")
	salvage := "backup --data " + survivor.Data + " --out " + file
	o.await("status"+at(survivor), 2, "no leader", "assent backup --data")
	o.run(salvage, 1, "stop the node first")
	survivor.Kill()
	before := fingerprint(t, survivor.Data)
	o.run(salvage, 0, "SALVAGED FROM "+survivor.Name, "TAIL LAST ENTRY")
	if !maps.Equal(fingerprint(t, survivor.Data), before) {
		t.Error("the backup has changed the directory")
	}

	o.run("restore --from "+file+" --data "+data+" --node node-1", 0, "incarnation 2", "salvaged", "assent cluster release")
	services.mu.Lock()
	services.restored = true
	services.mu.Unlock()
	restored := at(serve(o.ctx, t, o.binary, data))
	o.await("status"+restored, 2, "paused after a restore")
	o.run("txn list --state restored"+restored, 0, transfer)
	o.run("cluster release"+restored, 0)
	o.await("txn get "+transfer+restored, 0, "STATE aborting", "assent txn resolve "+transfer)
	o.await("txn get "+mail+restored, 0, "STATE committed")
	o.await("txn resolve --restored --note checked --after-commit run"+restored, 0)
	o.await("status"+restored, 1, "only 1 of 3 voters", "Add 2 nodes", "assent cluster add")
	testkit.EventuallyContext(o.ctx, t, func() error { return services.shows(`map[credit:rolled_back debit:rolled_back] ["receipt"]`) })
}

func TestSalvageRejectsDirectoriesThatDoNotMakeOneCluster(t *testing.T) {
	t.Parallel()
	o, c := newOperator(t), newCluster(t, 3, "--replicas", "1")
	if err := c.Start(o.ctx); err != nil {
		t.Fatal(err)
	}
	for shard := range uint32(3) {
		if _, err := c.AwaitLeader(o.ctx, shard, nil); err != nil {
			t.Fatal(err)
		}
	}
	stranger := serve(o.ctx, t, o.binary, filepath.Join(c.dir, "stranger"))
	stranger.Kill()
	for _, p := range c.Nodes {
		p.Kill()
	}
	n1, n2, n3 := c.Nodes[0].Data, c.Nodes[1].Data, c.Nodes[2].Data
	file, restored := filepath.Join(c.dir, "salvaged.backup"), filepath.Join(c.dir, "restored")
	salvage := func(dirs ...string) string {
		return "backup --out " + file + " --data " + strings.Join(dirs, " --data ")
	}

	o.run(salvage(n1), 1, "missing shards: 1, 2")
	o.run(salvage(n1, stranger.Data), 1, "specify directories of one cluster")
	o.run(salvage(n1, n2, n1), 1, "both belong to member n1")
	o.run(salvage(t.TempDir()), 1, "not a data directory")
	o.run("backup --data "+n1+" --out "+filepath.Join(n1, "log", "file"), 2, "must stay unchanged")
	o.run("backup --data "+n1+" --dir "+c.dir, 2, "--out FILE")

	settings := filepath.Join(c.dir, "assent.yaml")
	if err := os.WriteFile(settings, []byte("identities: identities.yaml\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	o.run(salvage(n1, n2, n3)+" --config "+settings, 0, "SALVAGED FROM n1,n2,n3", "AUTHENTICATION required")
	o.run("restore --shards 2 --from "+file+" --data "+restored+" --node n1", 0, "The cluster is paused", "--config "+settings)
	file += "2"
	o.run(salvage(n1, restored), 1, "incarnation 2")
	o.run(salvage(restored), 0, "INCARNATION 2", "AUTHENTICATION required")

	// A node that has diverged notifies the others, which note it like this.
	identity, err := os.ReadFile(filepath.Join(n2, "identity.json"))
	if err != nil {
		t.Fatal(err)
	}
	_, member, _ := strings.Cut(string(identity), `"member":"`)
	member, _, _ = strings.Cut(member, `"`)
	if err := os.WriteFile(filepath.Join(n3, "notes.json"), fmt.Appendf(nil, `{"diverged":[%q]}`, member), 0o600); err != nil {
		t.Fatal(err)
	}
	file += "3"
	o.run(salvage(n1, n2, n3), 1, "has diverged", "leave out "+n2)
}
