package main

import (
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// newEnrollment changes to a directory in which `assent secure init` has written "secure" for two nodes.
func newEnrollment(t *testing.T, flags ...string) *secured {
	t.Helper()
	s := &secured{T: t, dir: t.TempDir()}
	t.Chdir(s.dir)
	s.run(append([]string{"secure", "init", "secure", "--nodes", "n1=127.0.0.1,n2=n2.example:8070"}, flags...)...)
	return s
}

// contents returns every file below the directory.
func (s *secured) contents() map[string]string {
	all := map[string]string{}
	testkit.NoError(s, fs.WalkDir(os.DirFS(s.dir), ".", func(path string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			all[path] = s.read(path)
		}
		return err
	}))
	return all
}

func TestEnrolledServiceNeedsOnlyItsEnvironmentFile(t *testing.T) {
	s := newSecured(t)
	s.serve()
	made, installed := filepath.Join(t.TempDir(), "made"), filepath.Join(t.TempDir(), "installed")
	s.run("service", "enroll", "bank", "--from", s.dir, "--url", "https://"+s.http, "--out", made, "--at", installed)
	testkit.NoError(t, os.Rename(made, installed))
	for line := range strings.Lines(string(testkit.Value(os.ReadFile(filepath.Join(installed, "assent.env")))(t))) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		t.Setenv(name, value)
	}
	testkit.Await(t, "the node accepts the token", func() bool {
		code, _, _ := assent(t, "", "service", "put", "bank", "--base", "http://"+s.peer)
		return code == exitOK
	})
	if _, _, said := assent(t, "", "service", "put", "other", "--base", "http://"+s.peer); !strings.Contains(said, "PERMISSION_DENIED") {
		t.Errorf("the service may register another: %s", said)
	}
	key := testkit.Value(os.ReadFile(os.Getenv("ASSENT_SERVICE_KEY_FILE")))(t)
	if string(key) != s.run("service", "key", "bank", "--signing-keys", s.file("n1/signing.keys")) {
		t.Error("the key is not the one with which the node signs")
	}
}

func TestEnrollKeepsSecretsPrivateAndCanBeRepeated(t *testing.T) {
	s := newEnrollment(t)
	enroll := []string{"service", "enroll", "bank", "--role", "submit:a,b"}
	if code, out, said := assent(t, "", enroll...); code != exitOK || regexp.MustCompile(`assent_\w|whsec_`).MatchString(out+said) {
		t.Fatalf("exit code %d, or a secret was printed:\n%s%s", code, out, said)
	}
	for name, want := range map[string]fs.FileMode{"": 0o700, "token": 0o600, "signing.key": 0o600, "assent.env": 0o600} {
		if got := testkit.Value(os.Stat(filepath.Join("bank-secrets", name)))(t).Mode().Perm(); got != want {
			t.Errorf("%q has the mode %o, want %o", name, got, want)
		}
	}
	if got, want := s.read("bank-secrets/assent.env"), "ASSENT_ENDPOINTS=https://127.0.0.1:7070,https://n2.example:8070\n"+
		"ASSENT_ENDPOINTS_CA=bank-secrets/ca.pem\nASSENT_TOKEN_FILE=bank-secrets/token\nASSENT_SERVICE_KEY_FILE=bank-secrets/signing.key\n"; got != want {
		t.Errorf("the environment is\n%s\nwant\n%s", got, want)
	}
	if n1 := s.read("secure/n1/identities.yaml"); n1 != s.read("secure/n2/identities.yaml") || !strings.Contains(n1, "submit:a,b") {
		t.Errorf("the nodes' identities differ, or lack the role:\n%s", n1)
	}
	before := s.contents()
	if out := s.run(enroll...); !strings.Contains(out, "already enrolled") || !maps.Equal(before, s.contents()) {
		t.Errorf("the second run changed files, or did not say that it is the second: %s", out)
	}

	s.run("service", "enroll", "shop", "--client-only", "--role", "submit")
	after := s.contents()
	if after["shop-secrets/signing.key"] != "" || strings.Contains(after["secure/n1/identities.yaml"], "register:shop") {
		t.Error("a client can act as a service")
	}
}

func TestEnrollChangesNothingIfItFails(t *testing.T) {
	enroll := func(s *secured) { s.run("service", "enroll", "bank", "--from", "secure/n1", "--url", "https://n1") }
	const again = "bank --from secure/n1 --url https://n1"
	for name, c := range map[string]struct {
		prepare    func(*secured)
		args, want string
	}{
		"another folder":  {enroll, again + " --out other", "already has a token"},
		"another role":    {enroll, again + " --role admin", "already has the roles"},
		"another address": {enroll, again + ".example", "assent.env is not what"},
		"another service": {enroll, "shop --from secure/n1 --url https://n1 --out bank-secrets", "no valid token of shop"},
		"a stale copy":    {enroll, "shop", "identities.yaml differs"},
		"a revoked token": {func(s *secured) {
			enroll(s)
			s.run("token", "revoke", "bank", "--identities", "secure/n1/identities.yaml")
		}, again, "no valid token of bank"},
		"a concurrent change": {func(s *secured) { s.write("secure/n1/identities.yaml.new", "") }, "bank", "another command"},
		"the admin's name":    {nil, "admin", "already has the roles"},
		"one node's address":  {nil, "bank --from secure/n1", "add --url"},
		"no directory":        {nil, "bank --from missing", "set --from"},
		"a path as the name":  {nil, "../bank", "name"},
		"a wrong role":        {nil, "bank --role sumbit", "sumbit"},
		"no role":             {nil, "bank --client-only", "needs a role"},
		"a wrong URL":         {nil, "bank --url ftp://n1", "--url"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newEnrollment(t)
			if c.prepare != nil {
				c.prepare(s)
			}
			before := s.contents()
			code, _, said := assent(t, "", strings.Fields("service enroll "+c.args)...)
			if code == exitOK || !strings.Contains(said, c.want) || !maps.Equal(before, s.contents()) {
				t.Errorf("want an error with %q, and no change; got exit code %d: %s", c.want, code, said)
			}
		})
	}
}

func TestEnrollNeedsTheAddressesOfAnExistingCluster(t *testing.T) {
	newEnrollment(t, "--existing")
	if code, _, said := assent(t, "", "service", "enroll", "bank"); code != exitUsage || !strings.Contains(said, "add --url") {
		t.Errorf("exit code %d: %s", code, said)
	}
}
