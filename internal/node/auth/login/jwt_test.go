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

	"github.com/assent-tx/assent/internal/node/auth/access"
	"github.com/assent-tx/assent/internal/node/auth/login/jwttest"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

type claims = map[string]any

func withIssuer(t *testing.T, nameClaim string) (*bed, *jwttest.Issuer) {
	sso := jwttest.Start(t)
	return open(t, fmt.Sprintf(`issuers: [{issuer: %q, name: sso, ca: %q, audience: assent, name-claim: %q, rules: [
  {claim: groups, value: ops, roles: [operate]}, {claim: kubernetes.io.namespace, value: shop, roles: [submit]}]}]`, sso.URL, sso.CA, nameClaim)), sso
}

func TestJWTClaimsDetermineRolesAndName(t *testing.T) {
	b, sso := withIssuer(t, "")
	for want, c := range map[access.Role]claims{
		0:              {"groups": "devops"},
		access.Operate: {"groups": []string{"dev", "ops"}},
		access.Submit:  {"kubernetes.io": claims{"namespace": "shop"}, "aud": []string{"other", "assent"}},
	} {
		caller := b.expect("valid", sso.Sign(c), "sso#shop")
		if caller.Has(access.Operate) != (want == access.Operate) || caller.Has(access.Submit) != (want == access.Submit) {
			t.Errorf("%v has %v", c, caller.Roles)
		}
	}
	b, sso = withIssuer(t, "email")
	b.expect("verified", sso.Sign(claims{"email": "ops@example.com", "email_verified": true}), "sso#ops@example.com")
	b.expect("unverified", sso.Sign(claims{"email": "ops@example.com", "email_verified": false}), refused)
}

func TestInvalidJWTsAreRejected(t *testing.T) {
	b, sso := withIssuer(t, "")
	other := jwttest.Start(t)
	for what, token := range map[string]string{
		"expired":        sso.Sign(claims{"exp": 1}),
		"endless":        sso.Sign(claims{"exp": 0}),
		"not yet valid":  sso.Sign(claims{"nbf": time.Now().Add(time.Hour).Unix()}),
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
	if known, unknown := sso.Requests.Load(), other.Requests.Load(); known != 2 || unknown != 0 {
		t.Errorf("%d requests to the issuer and %d to an unlisted one, want 2 and 0", known, unknown)
	}
}

func TestVerifiedJWTsAreCached(t *testing.T) {
	b, sso := withIssuer(t, "")
	short, long := sso.Sign(claims{"exp": b.now().Unix() + 5}), sso.Sign(claims{"groups": "ops"})
	if first := b.expect("first", short, "sso#shop"); b.expect("again", short, "sso#shop") != first {
		t.Error("it was verified twice")
	}
	b.expect("long", long, "sso#shop")
	b.passed += 6 * time.Second
	b.expect("expired since", short, refused)
	sso.Down.Store(true)
	testkit.NoError(t, os.WriteFile(b.file, bytes.Replace(b.text, []byte("[operate]"), []byte("[read]"), 1), 0))
	b.passed += reloadInterval
	if b.expect("other rules", long, "sso#shop").Has(access.Operate) {
		t.Error("the cached identity kept a role that was removed from the file")
	}
}

func TestJWTLoginFollowsIssuerOutagesAndKeyRotation(t *testing.T) {
	b, sso := withIssuer(t, "")
	first := sso.Sign(nil)
	sso.Down.Store(true)
	b.expect("never reached", first, string(reason.NotReady))
	sso.Down.Store(false)
	b.passed += minFetchInterval
	b.expect("reached", first, "sso#shop")

	sso.Rotate()
	b.passed += minFetchInterval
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
	b.tick(keysMaxAge)
	b.expect("down again", second, "sso#shop")
	sso.Down.Store(false)
	sso.Rotate()
	b.tick(keysMaxAge)
	b.expect("withdrawn key", second, refused)
}

func TestRulesMatchClaimsAsIssuersWriteThem(t *testing.T) {
	sso := jwttest.Start(t)
	for _, c := range []struct {
		rule   string
		claims claims
		want   bool
	}{
		{"claim: scope, value: a.read", claims{"scope": "openid a.read email"}, true},
		{"claim: scope, value: a.read", claims{"scope": "openid a.read.all"}, false},
		{"claim: scp, value: a.read", claims{"scp": "a.read b"}, true},
		{"claim: scp, value: a.read", claims{"scp": []string{"b", "a.read"}}, true},
		{"claim: scope, value: a b", claims{"scope": "b c a"}, true},
		{"claim: scope, value: a b", claims{"scope": "a c"}, false},
		{"claim: scope, value: ' '", claims{"scope": "a"}, false},
		{"claim: groups, value: Admins", claims{"groups": "Domain Admins"}, false},
		{"claim: level, value: 3", claims{"level": 3}, true},
		{"claim: level, value: 3.0", claims{"level": []int{1, 3}}, true},
		{"claim: level, value: 3", claims{"level": 30}, false},
		{"claim: org, value: 9007199254740993", claims{"org": int64(9007199254740993)}, true},
		{"claim: org, value: 9007199254740992", claims{"org": int64(9007199254740993)}, false},
		{"claim: staff, value: True", claims{"staff": true}, true},
		{"claim: staff, value: true", claims{"staff": false}, false},
		{"claim: a.b.c, value: x", claims{"a": claims{}, "a.b": claims{"c": "x"}}, true},
	} {
		b := open(t, fmt.Sprintf("issuers: [{issuer: %q, name: sso, ca: %q, audience: assent, rules: [{%s, roles: [read]}]}]", sso.URL, sso.CA, c.rule))
		if got := b.expect(c.rule, sso.Sign(c.claims), "sso#shop").Has(access.Read); got != c.want {
			t.Errorf("{%s} on %v: %v", c.rule, c.claims, got)
		}
	}
}

func TestRulesThatCannotMatchAreReported(t *testing.T) {
	for rule, want := range map[string]string{
		`claim: groups, value: "ops "`:            "spaces",
		`claim: "$.groups", value: ops`:           "without $",
		`claim: "groups[0]", value: ops`:          "brackets",
		`claim: groups, value: "${GROUP}"`:        "not expanded",
		`claim: email, value: "*@example.com"`:    "wildcard",
		`claim: scope, value: "a,b"`:              "commas",
		`claim: iss, value: "https://other"`:      "iss is always",
		`claim: exp, value: ">0"`:                 "is a number",
		`claim: email_verified, value: yes`:       "verified",
		`claim: email_verified, value: true`:      "",
		`claim: scope, value: "read:*"`:           "",
		`claim: "https://a.test/x", value: "a,b"`: "",
	} {
		logged := open(t, "issuers:\n- issuer: https://127.0.0.1:1\n  audience: a\n  name-claim: email\n  rules:\n  - {roles: [read], "+rule+"}").logged.String()
		if warned := strings.Contains(logged, "level=WARN") && strings.Contains(logged, "line 6: "); warned != (want != "") || !strings.Contains(logged, want) {
			t.Errorf("{%s}: want %q, logged %s", rule, want, logged)
		}
	}
}

func withTokenFile(t *testing.T, sso *jwttest.Issuer, token string) (b *bed, file string) {
	file = fileWith(t, token+"\n")
	sso.Token.Store(&token)
	return open(t, fmt.Sprintf("issuers: [{issuer: %q, name: sso, ca: %q, token-file: %q, audience: assent, rules: [{claim: a, value: b, roles: [read]}]}]", sso.URL, sso.CA, file)), file
}

func TestIssuerKeysAreFetchedWithTheTokenFile(t *testing.T) {
	b, sso := withIssuer(t, "")
	sso.Token.Store(new("secret-1"))
	b.expect("without token-file", sso.Sign(nil), string(reason.NotReady))
	if !strings.Contains(b.logged.String(), "set the issuer's token-file") {
		t.Errorf("the log has no hint: %s", &b.logged)
	}

	b, file := withTokenFile(t, sso, "secret-1")
	b.expect("with it", sso.Sign(nil), "sso#shop")
	sso.Token.Store(new("secret-2"))
	sso.Rotate()
	b.passed += minFetchInterval
	b.expect("expired token", sso.Sign(nil), string(reason.NotReady))
	testkit.NoError(t, os.WriteFile(file, []byte("secret-2"), 0))
	b.passed += minFetchInterval
	b.expect("rotated token", sso.Sign(nil), "sso#shop")
	if logged := b.logged.String(); !strings.Contains(logged, "service-account-issuer-discovery") || strings.Contains(logged, "secret-") {
		t.Errorf("logged: %s", logged)
	}
}

func TestIssuersTokenGoesToNoOtherHost(t *testing.T) {
	sso, other := jwttest.Start(t), jwttest.Start(t) // with the same certificate, on different ports
	sso.KeysURL.Store(new(other.URL + kubernetesKeysPath))
	b, _ := withTokenFile(t, sso, "secret")
	b.expect("Kubernetes names another address", sso.Sign(nil), "sso#shop")
	if other.Requests.Load() != 0 {
		t.Error("the other address was contacted")
	}

	sso.KeysURL.Store(new(other.URL + "/keys"))
	b, _ = withTokenFile(t, sso, "secret")
	b.expect("keys on another host", other.Sign(claims{"iss": sso.URL}), "sso#shop")
	if seen := *other.LastAuthorization.Load(); seen != "" {
		t.Errorf("the other host received %q", seen)
	}
}
