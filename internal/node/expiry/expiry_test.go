package expiry

import (
	"crypto/x509"
	"fmt"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

const day = 24 * time.Hour

var (
	start = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	bank  = Holder{wire.ServiceCertificate, "bank"}
)

// issued returns a certificate with the given lifetime, of which left remains at start.
func issued(lifetime, left time.Duration) *x509.Certificate {
	return &x509.Certificate{NotBefore: start.Add(left - lifetime), NotAfter: start.Add(left)}
}

func leaf(lifetime, left time.Duration) Certificate {
	return Of([][]*x509.Certificate{{issued(lifetime, left), issued(3650*day, 3000*day)}})
}

func TestDue(t *testing.T) {
	long, ending := issued(730*day, 700*day), issued(730*day, day)
	for name, c := range map[string]struct {
		Certificate
		want bool
	}{
		"15 days of two years":         {leaf(730*day, 15*day), false},
		"13 days of two years":         {leaf(730*day, 13*day), true},
		"a third of an hour":           {leaf(time.Hour, 20*time.Minute), false},
		"a sixth of an hour":           {leaf(time.Hour, 10*time.Minute), true},
		"expired":                      {leaf(730*day, -day), true},
		"an intermediate":              {Of([][]*x509.Certificate{{long, ending, long}}), true},
		"a root":                       {Of([][]*x509.Certificate{{long, ending}}), false},
		"self-signed":                  {Of([][]*x509.Certificate{{ending}}), true},
		"one of two chains":            {Of([][]*x509.Certificate{{long, ending, long}, {long, long}}), false},
		"a connection without a chain": {Of(nil), false},
	} {
		if got := c.Due(start); got != c.want {
			t.Errorf("%s: due = %t, want %t", name, got, c.want)
		}
	}
}

func TestACertificateIsListedUntilEveryInstanceHasRenewedIt(t *testing.T) {
	var w Watch
	old, renewed, now := leaf(730*day, 5*day), leaf(730*day, 730*day), start
	for range 10 {
		w.Record(now, bank, "a", old)
		w.Record(now, bank, "b", renewed)
		now = now.Add(Recheck)
		if due := w.Due(now); len(due) != 1 || due[0].Address != "a" || !due[0].Expires.Equal(old.Expires) {
			t.Fatalf("with one instance renewed: got %+v, want the other one", due)
		}
	}
	if due := w.Due(now.Add(replacedAfter)); len(due) != 0 {
		t.Errorf("with both renewed: got %+v, want none", due)
	}
}

func TestADailyJobStaysListed(t *testing.T) {
	var w Watch
	w.Record(start, Holder{wire.ClientCertificate, "report"}, "", leaf(730*day, 5*day))
	w.Record(start, bank, "", leaf(730*day, 730*day))
	if due := w.Due(start.Add(day)); len(due) != 1 || due[0].Holder != "report" {
		t.Errorf("after a day: got %+v, want the job", due)
	}
	if due := w.Due(start.Add(2 * day)); len(due) != 0 {
		t.Errorf("after two days: got %+v, want none", due)
	}
}

func TestWatchIsBounded(t *testing.T) {
	var w Watch
	for i := range 2 * maxHolders {
		c := leaf(730*day, day+time.Duration(i)*time.Second)
		w.Record(start, bank, "", c)
		w.Record(start, Holder{wire.ClientCertificate, fmt.Sprint(i)}, "", c)
	}
	if listed := len(w.Due(start)); len(w.due) != maxHolders || len(w.due[bank]) != maxCertificates || listed != maxListed {
		t.Errorf("got %d holders, %d certificates of one, and %d listed, want each at its limit", len(w.due), len(w.due[bank]), listed)
	}
}
