//go:build integration

package sdks

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// lenientRelease is the commit of 0.16.0. Its SDKs drop unknown fields, and their deadlines ignore an action's timeout.
const lenientRelease = "725f5807"

// TestUndoAfterTheUpgradeOfItsSDK lets the lenient release's Python SDK drop the fields of two actions, and replaces
// it before their undos. Today's SDK has the same types, but must not refuse an undo for a field that its action dropped.
func TestUndoAfterTheUpgradeOfItsSDK(t *testing.T) {
	python := currentPrograms(t, "python")
	c := startCheckout(t, "python", "go")
	c.startClient(t, "go", currentPrograms(t, "go").client)
	c.deploy(t, "go", 2, currentPrograms(t, "go").service)
	old := c.deploy(t, "python", 1, python.service, "PYTHONPATH="+lenientPythonSDK(t))

	c.provider.failRefunds(true) // the undo of ship waits for the refund
	o := c.newOrder("go", "submit", 0, "good", "declined")
	ship, charge := &o.Steps[1], &o.Steps[chargeStep]
	ship.Service, charge.Service = "python", "python"
	ship.add(bothFields)
	charge.add(bothFields)
	wait := c.begin(t, o)
	patiently.Await(t, "the first attempt of the refund", c.provider.hasFailedRefund)
	old.Stop(syscall.SIGTERM)
	c.deploy(t, "python", 1, python.service)
	c.provider.failRefunds(false)

	if got := wait(); got.Code != "card_declined" {
		t.Errorf("%s; want the second card to be declined", o)
	}
	for i := range o.Steps { // the audit now expects that each action and its undo have dropped the fields
		o.Steps[i].Payload.Discount, o.Steps[i].Payload.Address.Zip = 0, ""
	}
	c.audit(t)
}

// lenientPythonSDK returns a directory with the package of the lenient release, laid out as in its wheel.
func lenientPythonSDK(t *testing.T) string {
	dir := t.TempDir()
	runIn(t, repository(), "git", "archive", "--output", filepath.Join(dir, "sdk.tar"), lenientRelease, "sdk/python/src", "sdk/sql/postgres.sql")
	runIn(t, dir, "tar", "-xf", "sdk.tar")
	sources := filepath.Join(dir, "sdk/python/src")
	testkit.NoError(t, os.Rename(filepath.Join(dir, "sdk/sql/postgres.sql"), filepath.Join(sources, "assent_tx/postgres.sql")))
	return sources
}
