//go:build deep

package main

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func smallConfig(t *testing.T) config {
	return config{
		dsn: pgtest.Start(t).DSN("postgres"), size: size{warehouses: 1, customers: 30, items: 10_000},
		clients: 2, rounds: 1, duration: 300 * time.Millisecond,
	}
}

func TestBothSystemsPassTheAudit(t *testing.T) {
	binary := filepath.Join(t.TempDir(), "assent")
	if out, err := exec.Command("go", "build", "-ldflags=-s", "-o", binary, "github.com/assent-tx/assent/cmd/assent").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for _, oneShot := range []bool{false, true} {
		cfg := smallConfig(t)
		cfg.binary, cfg.oneShot = binary, oneShot
		r, err := compare(t.Context(), cfg)
		if err != nil || min(r.Assent.PerSecond, r.Assent.CPUMs, r.ByHand.PerSecond, r.ByHand.CPUMs) <= 0 {
			t.Errorf("one-shot %t: got %+v, %v; want positive figures", oneShot, r, err)
		}
	}
}

func TestAuditFindsEachKindOfDamage(t *testing.T) {
	cfg := smallConfig(t)
	s, stop, err := startByHand(t.Context(), cfg)
	testkit.NoError(t, err)
	defer stop()
	for s.committed[newOrder].Load()+s.committed[payment].Load()+s.committed[orderStatus].Load() == int64(s.started.Load()) {
		testkit.NoError(t, s.next(t.Context(), cfg.size)) // until an order has been rolled back
	}
	testkit.NoError(t, s.audit(t.Context()))
	for _, c := range []struct {
		database          database
		damage, violation string
	}{
		{goodsDB, `UPDATE stock SET sold = sold + 1 WHERE item = 1`, "the stock has supplied"},
		{ordersDB, `UPDATE payment SET balance = 0`, "record the balance"},
		{goodsDB, `UPDATE customer SET balance = 0`, "customers have made"},
		{ordersDB, `UPDATE warehouse SET received = 0`, "warehouses and districts"},
		{ordersDB, `UPDATE district SET received = received + 1`, "districts have received their"},
		{ordersDB, `DELETE FROM undelivered WHERE id = 1`, "without gaps"},
		{ordersDB, `UPDATE orders SET lines = 1`, "all their lines"},
		{ordersDB, `DELETE FROM payment`, "what the clients have committed"},
	} {
		if err := s.audit(t.Context()); err != nil && strings.Contains(err.Error(), c.violation) {
			t.Fatalf("before %s: %v", c.damage, err)
		}
		testkit.NoError(t, execute(t.Context(), s.databases[c.database], c.damage))
		if err := s.audit(t.Context()); err == nil || !strings.Contains(err.Error(), c.violation) {
			t.Errorf("after %s: got %v, want %q", c.damage, err, c.violation)
		}
	}
}
