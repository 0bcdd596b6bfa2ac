package login

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/access"
	"github.com/assent-tx/assent/internal/login/jwttest"
	"github.com/assent-tx/assent/internal/reason"
)

type claims = map[string]any

func withIssuer(t *testing.T, nameClaim string) (*bed, *jwttest.Issuer) {
	sso := jwttest.Start(t)
	return open(t, fmt.Sprintf(`issuers: [{issuer: %q, name: sso, ca: %q, audience: assent, name-claim: %q, rules: [
  {claim: groups, value: ops, roles: [operate]}, {claim: kubernetes.io.namespace, value: shop, roles: [submit]}]}]`, sso.URL, sso.CA, nameClaim)), sso
}

func TestClaims(t *testing.T) {
	b, sso := withIssuer(t, "")
	for want, c := range map[access.Role]claims{
		0:              {"groups": "devops"},
		access.Operate: {"groups": []string{"dev", "ops"}},
		access.Submit:  {"kubernetes.io": claims{"namespace": "shop"}, "aud": []string{"other", "assent"}},
	} {
		who := b.expect("valid", sso.Sign(c), "sso#shop")
		if who.Has(access.Operate) != (want == access.Operate) || who.Has(access.Submit) != (want == access.Submit) {
			t.Errorf("%v has %v", c, who.Roles)
		}
	}
	b, sso = withIssuer(t, "email")
	b.expect("verified", sso.Sign(claims{"email": "ops@example.com", "email_verified": true}), "sso#ops@example.com")
	b.expect("unverified", sso.Sign(claims{"email": "ops@example.com", "email_verified": false}), refused)
}

func TestBadJWTs(t *testing.T) {
	b, sso := withIssuer(t, "")
	other := jwttest.Start(t)
	for what, token := range map[string]string{
		"expired":        sso.Sign(claims{"exp": 1}),
		"endless":        sso.Sign(claims{"exp": 0}),
		"not yet":        sso.Sign(claims{"nbf": time.Now().Add(time.Hour).Unix()}),
		"other audience": sso.Sign(claims{"aud": "wiki"}),
		"no name":        sso.Sign(claims{"sub": ""}),
		"long name":      sso.Sign(claims{"sub": strings.Repeat("a", 300)}),
		"other issuer":   other.Sign(nil),
		"other key":      other.Sign(claims{"iss": sso.URL}),
		"unsigned":       base64.RawURLEncoding.EncodeToString([]byte(`{"alg":"none"}`)) + "." + strings.Split(sso.Sign(nil), ".")[1] + ".",
		"garbage":        "a.b.c",
	} {
		b.expect(what, token, refused)
	}
	if known, unknown := sso.Asked.Load(), other.Asked.Load(); known != 2 || unknown != 0 {
		t.Errorf("%d requests to the issuer, want those of one fetch; %d to one that is not in the file", known, unknown)
	}
}

func TestRememberedJWTs(t *testing.T) {
	b, sso := withIssuer(t, "")
	short, long := sso.Sign(claims{"exp": b.now().Unix() + 5}), sso.Sign(claims{"groups": "ops"})
	if first := b.expect("first", short, "sso#shop"); b.expect("again", short, "sso#shop") != first {
		t.Error("it was verified twice")
	}
	b.expect("long", long, "sso#shop")
	b.passed += 6 * time.Second
	b.expect("expired since", short, refused)
	sso.Down.Store(true)
	check(t, os.WriteFile(b.file, bytes.Replace(b.text, []byte("[operate]"), []byte("[read]"), 1), 0))
	b.passed += rereadAfter
	if b.expect("other rules", long, "sso#shop").Has(access.Operate) {
		t.Error("it keeps a role that the file has taken away")
	}
}

func TestIssuerFailsAndRotates(t *testing.T) {
	b, sso := withIssuer(t, "")
	first := sso.Sign(nil)
	sso.Down.Store(true)
	b.expect("never reached", first, string(reason.NotReady))
	sso.Down.Store(false)
	b.passed += keysAtLeastFor
	b.expect("reached", first, "sso#shop")

	sso.Rotate()
	b.passed += keysAtLeastFor
	second := sso.Sign(nil)
	var callers sync.WaitGroup
	for range 8 {
		callers.Go(func() {
			if _, err := b.Token(t.Context(), second); err != nil {
				t.Errorf("new key: %v", err)
			}
		})
	}
	callers.Wait()

	sso.Down.Store(true)
	b.passed += keysFor
	b.expect("down again", second, "sso#shop")
	sso.Down.Store(false)
	sso.Rotate()
	b.passed += keysFor
	b.expect("withdrawn key", second, refused)
}
