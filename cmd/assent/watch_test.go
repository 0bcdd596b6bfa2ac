package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/node/auth/login/jwttest"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestUnusableFilesAreReported(t *testing.T) {
	s, other := newSecured(t), newSecured(t)
	s.write("n1/stripe", "Authorization: Bearer 1")
	s.serve("--credential", "stripe@h="+s.file("n1/stripe"))
	told := func(flag, says string, want int) {
		t.Helper()
		if _, metrics := s.get("https", "/metrics", s.token, nil); !strings.Contains(metrics, fmt.Sprintf("assent_file_unusable{flag=%q} %d\n", flag, want)) {
			t.Errorf("%s: the metric is not %d", flag, want)
		}
		var found string
		if !testkit.Poll(func() bool {
			_, found = s.get("https", "/v1/findings", s.token, nil)
			return strings.Contains(found, flag) == (want == 1) && strings.Contains(found, says)
		}) {
			t.Fatalf("%s, %q: %s", flag, says, found)
		}
	}

	broken := map[string]string{
		"--signing-keys": "signing.keys", "--tls-cert, --tls-key": "api.pem", "--client-ca": "ca.pem", "--peer-ca": "peer-ca.pem", "--credential stripe": "stripe",
	}
	good := map[string]string{}
	for _, name := range broken {
		good[name] = s.read(filepath.Join("n1", name))
		s.write(filepath.Join("n1", name), "half")
	}
	testkit.NoError(s, os.Chmod(s.file("n1/identities.yaml"), 0o644))
	told("--identities", "chmod", 1)
	for flag := range broken {
		told(flag, "file_unusable", 1)
	}
	for name, text := range good {
		s.write(filepath.Join("n1", name), text)
	}
	testkit.NoError(s, os.Chmod(s.file("n1/identities.yaml"), 0o600))
	told("--identities", "", 0)
	for flag := range broken {
		told(flag, "", 0)
	}

	s.write("n1/peer.pem", other.read("n1/peer.pem"))
	s.write("n1/peer.key", other.read("n1/peer.key"))
	told("--peer-cert, --peer-key", "other nodes will reject it", 1)
	s.write("n1/peer-ca.pem", s.read("peer-ca.pem")+other.read("peer-ca.pem"))
	told("--peer-cert, --peer-key", "", 0)
}

func TestANodeStartsAndFetchesKeysWhileItsIssuerIsDown(t *testing.T) {
	s, sso := newSecured(t), jwttest.Start(t)
	sso.Down.Store(true)
	s.write("n1/identities.yaml", s.read("n1/identities.yaml")+
		fmt.Sprintf("issuers: [{issuer: %q, ca: %q, audience: assent, rules: [{claim: sub, value: shop, roles: [read]}]}]", sso.URL, sso.CA))
	logged := s.serve()
	testkit.Await(t, "a fetch has failed before any JWT", func() bool { return logged.Contains("the keys of an issuer cannot be fetched") })
	if code, body := s.get("https", "/v1/services", sso.Sign(nil), nil); code != 503 {
		t.Errorf("%d %s", code, body)
	}
	if _, metrics := s.get("https", "/metrics", s.token, nil); !strings.Contains(metrics, wire.IssuersFlag) {
		t.Error("the issuers have no metric")
	}
}
