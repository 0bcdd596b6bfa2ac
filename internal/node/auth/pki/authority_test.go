package pki

import (
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestBackdatingLeavesTwoThirdsOfTheLifetimeUnreported(t *testing.T) {
	now := time.Now().Truncate(time.Second)
	ca := testkit.Must(NewAuthority("ca", now))
	for lifetime, want := range map[time.Duration]time.Duration{
		4 * time.Minute: time.Minute, 30 * time.Minute: 5 * time.Minute, 8 * time.Hour: 48 * time.Minute, 17520 * time.Hour: 24 * time.Hour,
	} {
		leaf := testkit.Must(testkit.Must(ca.Issue(Client, now, lifetime, "shop")).TLS()).Leaf
		if got := now.Sub(leaf.NotBefore); got != want {
			t.Errorf("%v: backdated by %v, want %v", lifetime, got, want)
		}
		if notice := wire.CertificateNotice(leaf.NotAfter.Sub(leaf.NotBefore)); notice > lifetime/3 {
			t.Errorf("%v: reported %v before its expiry", lifetime, notice)
		}
	}
}
