//go:build integration

package console_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// withoutLeases is for instances that do not renew, and must outlast a slow browser.
func withoutLeases() shard.Config {
	shards := shard.DefaultConfig()
	shards.InstanceLifetimeUs = 0
	return shards
}

// instances registers two named instances of a service, at which nothing listens.
func (w *world) instances(service string) {
	t := w.t
	for i, name := range []string{"pod-1:7081", "pod-2:7081"} {
		base := fmt.Sprint("http://127.0.0.1:", i+1)
		testkit.Await(t, name+" registers", func() bool {
			_, err := w.PutService(t.Context(), wire.ServiceSpec{
				Name: service, Instance: name, PrepareURL: base + "/prepare", CommitURL: base + "/commit", RollbackURL: base + "/rollback",
				Operations: map[string]wire.Declaration{
					"balance": {Params: map[string]string{"account": "integer"}, Locks: []wire.DeclaredLock{{Key: "account/{account}", Mode: wire.Shared}}},
					"reset":   {},
				},
			})
			return err == nil
		})
	}
}

func TestInstancesAreShownAndRemoved(t *testing.T) {
	t.Parallel()
	w := newWorldOf(t, withoutLeases(), 1)
	w.instances("bank")
	b := newTab(t)
	b.arrive(w.console+"services", "2 instances, 2 operations")
	if strings.Contains(b.text("main"), "Change address") {
		t.Error("it offers to change an address that each instance registers")
	}
	b.use("2 instances, 2 operations")
	for _, text := range []string{"pod-1:7081", "http://127.0.0.1:2/commit", "account integer", "account/{account} shared", "The whole service"} {
		b.see(text)
	}
	b.inspect("service")

	b.use("Remove…")
	b.see("http://127.0.0.1:1/commit")
	b.confirm("gone")
	b.see("You removed instance pod-1:7081 of bank")
	if s, err := w.Service(t.Context(), "bank"); err != nil || len(s.Instances) != 1 || s.Instances[0].Name != "pod-2:7081" {
		t.Errorf("after the removal: %+v, %v", s.Instances, err)
	}
	b.arrive(w.console+"audit", "Removed an instance of bank", "pod-1:7081")
	b.arrive(w.console+"remove-instance?service=bank&instance=pod-2:7081", "has only one instance")
	b.arrive(w.console+"address?service=bank", "registers its own address")
}

func TestHealthyServiceIsMovedLimitedAndRemovedFromItsRow(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	bank := w.service("bank")
	moved := porttest.NewServer(t, bank.Config.Handler)
	defer moved.Close()
	b := newTab(t)
	b.arrive(w.console+"services", bank.URL)
	b.use("Change address")
	b.fill(bank.URL, moved.URL)
	b.confirm("moved")
	b.use("Details")
	b.use("Declare rate")
	b.fill("rate", "2.5")
	b.confirm("quota")
	b.see("It accepts 2.5 calls a second", moved.URL)
	b.use("Drain and remove")
	b.confirm("retired")
	b.arrive(w.console+"audit", "Began removing bank", "Changed the address of bank from "+bank.URL+" to "+moved.URL)
}

func TestFailureIsShownOnlyWhileItLasts(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	bank, ids := w.owingBank("a")
	b := newTab(t)
	b.arrive(w.console+"services?name=bank-b", "Retry now")
	b.use("Drain and remove")
	b.confirm("retired")
	b.await(`/Draining\s+Failing/.test(document.getElementById("s-bank-b")?.innerText)`)
	b.use("Retry now")
	asOf := b.text(".as-of time")
	b.await(`document.querySelector(".as-of time").innerText != %q`, asOf)
	b.see("Calls to bank-b still fail")
	b.inspect("draining")

	bank.answer("commit", 200, `{"outcome":"committed"}`)
	_, err := w.Wake(t.Context(), "bank-b")
	if err != nil { // a retry may have come first, and then the service is gone
		t.Log(err)
	}
	w.reach(ids[0], "committed")
	b.await(`!document.querySelector(".flash")`)
}
