package login

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/text/logging"
)

// tick advances the clock, and completes the periodic fetches that are then due.
func (b *bed) tick(d time.Duration) {
	b.passed += d
	var fetches sync.WaitGroup
	b.startDueFetches(b.t.Context(), &fetches)
	fetches.Wait()
}

func TestKeysAreFetchedBeforeTheyAreNeeded(t *testing.T) {
	b, sso := withIssuer(t, "")
	b.tick(0)
	b.tick(keysMaxAge - time.Second)
	if got := sso.Requests.Load(); got != 2 {
		t.Errorf("%d requests, want one for the discovery document and one for the keys", got)
	}
	sso.Down.Store(true)
	b.expect("known key", sso.Sign(nil), "sso#shop")
	sso.Rotate()
	b.expect("unknown key", sso.Sign(nil), string(reason.NotReady))
}

func TestAPeriodicFetchDoesNotDelayANewKey(t *testing.T) {
	b, sso := withIssuer(t, "")
	b.tick(0)
	sso.Rotate()
	b.expect("new key", sso.Sign(nil), "sso#shop")
}

func TestAKnownKeyNeverWaitsForAFetch(t *testing.T) {
	b, sso := withIssuer(t, "")
	b.tick(0)
	sso.Down.Store(true)
	b.tick(keysMaxAge)
	b.passed += retryInterval
	if !b.table.Load().issuers[sso.URL].keys.beginIfDue(b.now()) { // this fetch never ends
		t.Fatal("the failed fetch is not retried")
	}
	b.expect("valid", sso.Sign(nil), "sso#shop")
	b.expect("other audience", sso.Sign(claims{"aud": "wiki"}), refused)
	b.expect("no audience", sso.Sign(claims{"aud": nil}), refused)
}

func TestALastingIssuerOutageIsReported(t *testing.T) {
	b, sso := withIssuer(t, "")
	for _, effect := range []string{"all its JWTs are rejected", "keys go unnoticed"} {
		sso.Down.Store(true)
		b.tick(keysMaxAge)
		testkit.NoError(t, b.IssuerError())
		b.tick(logging.Grace)
		if err := b.IssuerError(); err == nil || !strings.Contains(err.Error(), effect) || !strings.Contains(err.Error(), sso.URL) {
			t.Errorf("got %v, want %q", err, effect)
		}
		sso.Down.Store(false)
		b.tick(retryInterval)
		testkit.NoError(t, b.IssuerError())
	}
}
