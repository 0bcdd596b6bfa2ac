package login

import (
	"bytes"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/assent-tx/assent/internal/node/auth/access"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

//tiers:race
func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func fileWith(t testing.TB, text string) string {
	file := filepath.Join(t.TempDir(), "identities.yaml")
	testkit.NoError(t, os.WriteFile(file, []byte(text), 0o600))
	return file
}

// bed is a set of identities with a fake clock.
type bed struct {
	*Identities
	t      *testing.T
	passed time.Duration
	logged bytes.Buffer
}

func open(t *testing.T, text string) *bed {
	b := &bed{t: t}
	var err error
	b.Identities, err = Open(fileWith(t, text), slog.New(slog.NewTextHandler(&b.logged, nil)))
	testkit.NoError(t, err)
	start := time.Now()
	b.now = func() time.Time { return start.Add(b.passed) }
	return b
}

// outcome returns the caller's name, or the reason code if the caller was rejected.
func outcome(caller *access.Identity, err error) string {
	if e, ok := errors.AsType[*reason.Error](err); ok {
		return string(e.Code)
	}
	return caller.Name
}

const refused = string(reason.Unauthenticated)

func (b *bed) expect(what, token, want string) *access.Identity {
	b.t.Helper()
	caller, err := b.Token(b.t.Context(), token)
	if got := outcome(caller, err); got != want {
		b.t.Fatalf("%s: %s (%v), want %s", what, got, err, want)
	}
	if err != nil && strings.Contains(err.Error()+b.logged.String(), token) {
		b.t.Errorf("%s: the token leaked into the error or log", what)
	}
	return caller
}

func TestTokensRotateWithoutARestart(t *testing.T) {
	b := open(t, "# who may call\nidentities: []\n")
	testkit.NoError(t, os.Chmod(b.file, 0o640))
	first, hash := NewToken()
	testkit.NoError(t, AddToken(b.file, "shop", []string{"submit:a,b"}, hash))
	b.expect("new", first, "shop")
	b.expect("its hash", hash, refused)
	second, hash := NewToken()
	testkit.NoError(t, AddToken(b.file, "shop", nil, hash))
	b.expect("second", second, "shop")
	b.expect("first token alongside the second", first, "shop")
	for _, revoked := range []struct {
		keep  int
		token string
	}{{1, first}, {0, second}} {
		_, err := RevokeTokens(b.file, "shop", revoked.keep)
		testkit.NoError(t, err)
		b.expect("the file is not read for each request", revoked.token, "shop")
		b.passed += reloadInterval
		b.expect("revoked", revoked.token, refused)
	}
	info, err := os.Stat(b.file)
	testkit.NoError(t, err)
	if !bytes.HasPrefix(b.text, []byte("# who may call\n")) || info.Mode() != 0o640 {
		t.Errorf("mode %v, text %s", info.Mode(), b.text)
	}
}

func TestBrokenFileKeepsLastGoodIdentities(t *testing.T) {
	token, hash := NewToken()
	b := open(t, `identities: [{name: shop, roles: [read], tokens: ["`+hash+`"]}]`)
	for i, damage := range []func() error{
		func() error { return os.WriteFile(b.file, nil, 0) },
		func() error { return os.WriteFile(b.file, []byte("identities: ["), 0) },
		func() error { return os.Chmod(b.file, 0o644) },
		func() error { return os.Remove(b.file) },
	} {
		testkit.NoError(t, damage())
		b.passed += reloadInterval
		b.expect("known", token, "shop")
		b.expect("unknown", token+"0", refused)
		if n := strings.Count(b.logged.String(), "level=ERROR"); n != i+1 {
			t.Fatalf("want %d logged errors, got: %s", i+1, &b.logged)
		}
	}
}

func TestInvalidIdentityFilesAreRejected(t *testing.T) {
	token, hash := NewToken()
	const rules = `rules: [{claim: a, value: b, roles: [read]}]}]`
	for _, c := range [][2]string{
		{"", "empty"},
		{"identitys: []", "identitys"},
		{"identities: []\n---\nidentities: []", "more than one document"},
		{"identities: [{name: a, tokens: " + token + "}]", "a plaintext token"},
		{"identities: [{name: a, tokens: ['sha256:00']}]", "not a hash"},
		{"identities: [{name: a, tokens: ['" + hash + "']}, {name: b, tokens: ['" + hash + "']}]", "already"},
		{"identities: [{name: a, certificates: [x]}, {name: b, certificates: [X]}]", "already"},
		{"identities: [{name: a, certificates: ['*.example']}]", "in full"},
		{"identities: [{name: a}, {name: a}]", "twice"},
		{"identities: [{roles: [admin]}]", "no valid name"},
		{"identities: [{name: 'sso#a'}]", "no valid name"},
		{"identities: [{name: a, roles: [submit:bank,hotel]}]", "in quotes"},
		{"identities: [{name: a, roles: [submit:bank,admin]}]", "in quotes"},
		{"issuers: [{issuer: 'http://sso.invalid', audience: a, " + rules, "https://"},
		{"issuers: [{issuer: 'https://127.0.0.1:1', " + rules, "no audience"},
		{"issuers: [{issuer: 'https://127.0.0.1:1', audience: a, ca: gone.pem, " + rules, "gone.pem"},
		{"issuers: [{issuer: 'https://127.0.0.1:1', audience: a, rules: [{roles: [admin]}]}]", "claim, value"},
	} {
		file := fileWith(t, c[0])
		_, err := Open(file, slog.New(slog.DiscardHandler))
		if err == nil || !strings.Contains(err.Error(), c[1]) || !strings.Contains(err.Error(), file) || strings.Contains(err.Error(), token) {
			t.Errorf("%s: %v, want %q", c[0], err, c[1])
		}
	}
	for _, mode := range []os.FileMode{0o604, 0o602, 0o620} {
		file := fileWith(t, "identities: []")
		testkit.NoError(t, os.Chmod(file, mode))
		if _, err := Open(file, slog.New(slog.DiscardHandler)); err == nil || !strings.Contains(err.Error(), "chmod 600 "+file) {
			t.Errorf("mode %o: %v", mode, err)
		}
	}
}

func TestErrorsNameLineAndCause(t *testing.T) {
	const (
		shop = "identities:\n- name: shop\n"
		sso  = "issuers:\n- issuer: https://127.0.0.1:1\n  audience: a\n  rules:\n  - {claim: a, value: b, roles: read}\n"
	)
	for text, want := range map[string]string{
		shop + "  # caf\xe9\n":                             "line 3 is not UTF-8",
		shop + "\troles: [read]\n":                         "line 3 begins with a tab",
		shop + "  roles: [submit: a]\n":                    "line 3: an entry of",
		shop + "  token: []\n":                             `line 3: unknown key "token"`,
		shop + "- name: b\n  roles: [reed]\n":              `line 3: identity "b"`,
		shop + "- name: shop\n":                            "line 3: identity \"shop\" appears twice",
		shop + "- roles: [read]\n":                         "line 3: the identity has no valid name",
		sso + "  - {claim: a, value: [b, c], roles: read}": `line 6: "value" must be one plain value`,
		sso + "  - {claim: a, roles: read}":                "line 6: rule 2",
		sso + "- issuer: sso.invalid":                      "line 6: issuer 2",
		sso + "  token-file: gone":                         "line 2: issuer https://127.0.0.1:1: token-file",
		sso + "  token-file: eyJhbGciOiJub25lIn0.e30.c2ln": "line 2: issuer 1: its token-file is a token",
	} {
		_, err := Open(fileWith(t, text), slog.New(slog.DiscardHandler))
		if err == nil || !strings.Contains(err.Error(), want) || regexp.MustCompile(`unmarshal|!!|login\.|eyJ`).MatchString(err.Error()) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

// The name of the temporary file is also a likely name for an operator's edited copy.
func TestEditKeepsAnotherFileWithItsTemporaryName(t *testing.T) {
	b := open(t, "identities:\n- name: shop\n  roles: [read]\n")
	_, hash := NewToken()
	testkit.NoError(t, os.WriteFile(b.file+".new", []byte("edited"), 0o600))
	testkit.NoError(t, os.Chtimes(b.file+".new", time.Time{}, time.Now().Add(-time.Hour)))
	if err := AddToken(b.file, "shop", nil, hash); err == nil || !strings.Contains(err.Error(), "another command is changing") {
		t.Errorf("error = %v, want one about another command", err)
	}
	if kept := testkit.Value(os.ReadFile(b.file + ".new"))(t); string(kept) != "edited" {
		t.Errorf("the copy has %q", kept)
	}
}

func TestEditAcceptsLenientSyntax(t *testing.T) {
	b := open(t, "identities:\n- name: shop\n  roles: read # for now\n")
	token, hash := NewToken()
	testkit.NoError(t, AddToken(b.file, "shop", []string{"read"}, hash))
	if !b.expect("added", token, "shop").Has(access.Read) || !bytes.Contains(b.text, []byte("[read] # for now")) {
		t.Errorf("the file is now:\n%s", b.text)
	}
}

//tiers:slowrace
func TestEditStaysWithinTheSizeLimit(t *testing.T) {
	token, hash := NewToken()
	text := "identities:\n- name: shop\n  tokens: ['" + hash + "']\n"
	for i := range 100 { // indenting these takes more room than revoking frees
		text += fmt.Sprintf("- name: user%d\n", i)
	}
	text = "#" + strings.Repeat("-", maxFileBytes-len(text)-2) + "\n" + text
	b := open(t, text)
	_, hash = NewToken()
	if err := AddToken(b.file, "new", []string{"read"}, hash); err == nil || !strings.Contains(err.Error(), "was not changed") {
		t.Fatalf("adding to a full file: %v", err)
	}
	testkit.NoError(t, b.ReloadError())
	b.expect("after the rejected edit", token, "shop")
	_, err := RevokeTokens(b.file, "shop", 0)
	testkit.NoError(t, errors.Join(err, b.ReloadError()))
	b.expect("revoked", token, refused)
}

func TestClientCertificatesMapToIdentitiesUntilExpiry(t *testing.T) {
	b := open(t, `identities: [{name: shop, certificates: [Shop.example, "spiffe://example/shop"]}, {name: bank, certificates: [bank.example]}]`)
	uri := []*url.URL{{Scheme: "spiffe", Host: "example", Path: "/shop"}}
	for cert, want := range map[*x509.Certificate]string{
		{DNSNames: []string{"other.example", "shop.EXAMPLE"}}: "shop",
		{URIs: uri}: "shop",
		{URIs: uri, DNSNames: []string{"bank.example"}}:  refused,
		{Subject: pkix.Name{CommonName: "shop.example"}}: refused,
		{DNSNames: []string{"*.example"}}:                refused,
		{DNSNames: []string{"spiffe://example/shop"}}:    refused,
	} {
		cert.NotAfter = b.now()
		if got := outcome(b.Certificate(cert)); got != want {
			t.Errorf("%v %v: %s, want %s", cert.DNSNames, cert.URIs, got, want)
		}
		b.passed += time.Second
		if got := outcome(b.Certificate(cert)); got != refused {
			t.Errorf("expired: %s", got)
		}
	}
}

// Whatever the file contains, a token that was added to it must belong to the intended
// identity.
func FuzzEdit(f *testing.F) {
	for _, text := range []string{"", "# none", "---\n", "~", "issuers: []", "identities: [~]", "identities:\n- name: shop\n  roles: [read]\n  tokens:\n"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		out, err := edit([]byte(text), "shop", addToken([]string{"read"}, hashPrefix+strings.Repeat("0", 64)))
		if err != nil {
			return
		}
		table, err := parse(out)
		testkit.NoError(t, err)
		if caller := table.tokens[digest{}]; caller == nil || caller.Name != "shop" {
			t.Errorf("%q became %q", text, out)
		}
	})
}
