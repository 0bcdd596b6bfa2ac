//go:build integration

package nats

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/test/support/publishtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func dsn(text string) *Settings { return &Settings{Connection: agent.Connection{DSN: text}} }

func writeFile(t *testing.T, text string) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "file")
	testkit.NoError(t, os.WriteFile(name, []byte(text), 0o600))
	return name
}

func TestCommonDSNFormsAreParsed(t *testing.T) {
	type parsed struct {
		servers, user, password, token, domain, inbox string
		secure, tlsFirst                              bool
	}
	for text, want := range map[string]parsed{
		"n1":                                    {servers: "nats://n1:4222"},
		"n1:1, n2":                              {servers: "nats://n1:1,nats://n2:4222"},
		"nats://[::1]:1/":                       {servers: "nats://[::1]:1"},
		`export NATS_URL="nats://n1,nats://n2"`: {servers: "nats://n1:4222,nats://n2:4222"},
		"nats://u:p%2F,@@n1,n2":                 {servers: "nats://n1:4222,nats://n2:4222", user: "u", password: "p/,@"},
		"nats://u:p@n1, nats://u:p@n2:2":        {servers: "nats://n1:4222,nats://n2:2", user: "u", password: "p"},
		"token@n1":                              {servers: "nats://n1:4222", token: "token"},
		"TLS://n1":                              {servers: "tls://n1:4222", secure: true},
		"nats://n1?tls_first=true":              {servers: "nats://n1:4222", secure: true, tlsFirst: true},
		"nats://n1?domain=hub,nats://n2?domain=hub&inbox_prefix=_IN": {servers: "nats://n1:4222,nats://n2:4222", domain: "hub", inbox: "_IN"},
	} {
		target, err := dsn(text).target(nil)
		if err != nil {
			t.Errorf("%s: %v", text, err)
			continue
		}
		var o nats.Options
		for _, option := range target.options {
			testkit.NoError(t, option(&o))
		}
		if o.UserInfo != nil {
			o.User, o.Password = o.UserInfo()
		}
		if o.TokenHandler != nil {
			o.Token = o.TokenHandler()
		}
		if got := (parsed{target.servers, o.User, o.Password, o.Token, target.domain, o.InboxPrefix, o.Secure, o.TLSHandshakeFirst}); got != want {
			t.Errorf("%s:\n got %+v\nwant %+v", text, got, want)
		}
	}
}

func TestInvalidSettingsAreRejected(t *testing.T) {
	const server = "nats://127.0.0.1:1"
	for _, c := range []struct {
		settings *Settings
		want     string
	}{
		{dsn(""), "no server specified"},
		{dsn("amqp://u:secret@127.0.0.1:1"), "use nats or tls"},
		{dsn("nats://u:se/secret@127.0.0.1:1"), "%2F"},
		{dsn(server + "/orders"), "has a path"},
		{dsn(server + "?timeout=1"), `unsupported parameter "timeout"`},
		{dsn(server + "?tls_first=maybe"), "true or false"},
		{dsn(server + "?domain=a.b"), "domain must be"},
		{dsn(server + "?inbox_prefix=a.*"), "inbox_prefix must be"},
		{dsn(server + ",tls://127.0.0.1:2"), "differ"},
		{dsn(server + ",nats://u:secret@127.0.0.1:2"), "differ"},
		{dsn(server + "?domain=a," + server + "?domain=b"), "more than once"},
		{&Settings{Connection: dsn(server).Connection, NKey: "a", Creds: "b"}, "cannot be combined"},
		{&Settings{Connection: dsn(server).Connection, NKey: writeFile(t, "secret")}, "does not contain a user's NKey seed"},
		{&Settings{Connection: dsn(server).Connection, Creds: "-----BEGIN NATS USER JWT-----\nsecret"}, "not its contents"},
		{&Settings{Connection: dsn(server).Connection, Creds: filepath.Join(t.TempDir(), "absent")}, "--creds"},
	} {
		if c.settings.Validate() == nil {
			t.Errorf("%+v is valid, want %q", c.settings, c.want)
			continue
		}
		publishtest.FailsToStart(t, c.settings, c.want)
	}
}

func TestSubjectsMatchWildcards(t *testing.T) {
	for _, c := range []struct {
		pattern, subject string
		want             bool
	}{
		{"a", "a", true},
		{"a", "ab", false},
		{"a", "a.b", false},
		{"a.b", "a", false},
		{"*", "a", true},
		{"*", "a.b", false},
		{"a.*.c", "a.b.c", true},
		{"a.*.c", "a.b.d", false},
		{">", "a.b", true},
		{"a.>", "a", false},
		{"a.>", "a.b.c", true},
		{"a.>", "b.c", false},
	} {
		if got := matches(c.pattern, c.subject); got != c.want {
			t.Errorf("matches(%q, %q) = %t", c.pattern, c.subject, got)
		}
	}
}
