package agent

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/assent-tx/assent/internal/node/auth/pki"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestPasswordFollowsItsFile(t *testing.T) {
	c := &Connection{DSNFile: filepath.Join(t.TempDir(), "dsn")}
	write := func(text string) { testkit.Must(0, os.WriteFile(c.DSNFile, []byte(text), 0o600)) }
	parse := func() (*URL, error) {
		dsn, err := c.ReadDSN()
		if err != nil {
			return nil, err
		}
		return ParseURL(dsn, "1", "db")
	}
	var log strings.Builder
	write("db://app:secret1@a")
	p := c.WatchURL(testkit.Must(parse()), parse, slog.New(slog.NewTextHandler(&log, nil)))
	for _, step := range []struct{ file, want, logged string }{
		{"db://app:secret1@a", "secret1", ""},
		{"db://app:secret2@a", "secret2", "the password has changed"},
		{"", "secret2", "contains no DSN"},
		{"db://app:secret3", "secret2", "invalid host or port"},
		{"db://app:secret3@b", "secret2", "another user or server"},
		{"db://app:secret3@a?x=1", "secret3", "the password has changed"},
		{"db://admin:secret4@a", "secret3", "another user or server"},
	} {
		log.Reset()
		write(step.file)
		if got := []string{p.Fresh(), p.Fresh()}; got[0] != step.want || got[1] != step.want {
			t.Errorf("%q: got the passwords %q, want %q", step.file, got, step.want)
		}
		text := log.String()
		if !strings.Contains(text, step.logged) || strings.Count(text, "\n") != min(len(step.logged), 1) || strings.Contains(text, "secret") {
			t.Errorf("%q: logged %q, want %q once, without a password", step.file, text, step.logged)
		}
	}
	if got := p.Redact(errors.New("AUTH secret3")).Error(); got != "AUTH ***" {
		t.Errorf("got %q, want the latest password to be hidden", got)
	}
}

func TestExpiryOfTheDatabaseCertificateIsExported(t *testing.T) {
	dir, now := t.TempDir(), time.Now()
	c := &Connection{DSNCert: filepath.Join(dir, "cert"), DSNKey: filepath.Join(dir, "key")}
	gauge, ca := c.certificateCollectors()[0], testkit.Must(pki.NewAuthority("ca", now))
	for _, lifetime := range []time.Duration{time.Hour, 48 * time.Hour} {
		pair := testkit.Must(ca.Issue(pki.Client, now, lifetime, "app"))
		testkit.Must(0, errors.Join(os.WriteFile(c.DSNCert, pair.Cert, 0o600), os.WriteFile(c.DSNKey, pair.Key, 0o600)))
		if got, want := int64(testutil.ToFloat64(gauge)), now.Add(lifetime).Unix(); got != want {
			t.Errorf("valid for %v: got %d, want %d", lifetime, got, want)
		}
		leaf := testkit.Must(pair.TLS()).Leaf
		if got, want := testutil.ToFloat64(c.certificateCollectors()[1]), leaf.NotAfter.Sub(leaf.NotBefore).Seconds()/4; got != want {
			t.Errorf("valid for %v: the notice is %v, want %v", lifetime, got, want)
		}
	}
}
