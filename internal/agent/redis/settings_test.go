//go:build integration

package redis

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/test/support/certtest"
	"github.com/assent-tx/assent/internal/test/support/redistest"
	"github.com/assent-tx/assent/internal/testbed/freeport"
)

func TestCommonDSNFormsAreParsed(t *testing.T) {
	for dsn, want := range map[string]string{
		"redis://cache":  "cache:6379 0 : false",
		"cache:7000":     "cache:7000 0 : false",
		"[::1]:7000/2":   "[::1]:7000 2 : false",
		"valkeys://c/12": "c:6379 12 : true",
		`REDIS_URL="rediss://app:p%40ss@cache:6380/3"`:        "cache:6380 3 app:p@ss true",
		"redis://:secret@cache":                               "cache:6379 0 :secret false",
		"redis://secret@cache":                                "cache:6379 0 :secret false",
		"jdbc:redis://cache?db=4&username=app&password=p":     "cache:6379 4 app:p false",
		"redis://app@cache/?password=p&ssl=True":              "cache:6379 0 app:p true",
		"unix:///run/redis/redis.sock?db=1":                   "/run/redis/redis.sock 1 : false",
		"redis+unix://app:p@/run/redis/redis.sock?tls=false ": "/run/redis/redis.sock 0 app:p false",
	} {
		o, err := withDSN(dsn).clientOptions(nil)
		if err != nil {
			t.Errorf("%s: %v", dsn, err)
		} else if got := fmt.Sprintf("%s %d %s:%s %t", o.Addr, o.DB, o.Username, o.Password, o.TLSConfig != nil); got != want {
			t.Errorf("%s: %s, want %s", dsn, got, want)
		}
	}
}

func TestInvalidSettingsAreRejected(t *testing.T) {
	for dsn, want := range map[string]string{
		"":                                     "no server specified",
		"cache:6379,password=hunter2":          "not a URL",
		"mysql://app:hunter2@db/bank":          "scheme mysql",
		"redis://:hunter2@a,b":                 "several hosts",
		"redis://:hunter2@cache/shop":          "not a number",
		"redis://:hunter2@cache/-1":            "not a number",
		"redis://:hunter2@cache/1?db=2":        "twice",
		"redis://:hunter2@cache?max_retries=3": "max_retries",
		"redis://:hunter2@cache?tls=required":  "true or false",
		"rediss://:hunter2@cache?ssl=false":    "requires TLS",
		"unix://:hunter2@/socket?tls=true":     "Unix socket",
	} {
		if err := withDSN(dsn).Validate(); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: %v, want %q", dsn, err, want)
		}
	}
	for want, change := range map[string]func(*Settings){
		"--prefix":          func(s *Settings) { s.Prefix = "assent:" },
		"--max-connections": func(s *Settings) { s.MaxConnections = -1 },
	} {
		s := withDSN("redis://cache")
		if change(s); !strings.Contains(fmt.Sprint(s.Validate()), want) {
			t.Errorf("%v, want %q", s.Validate(), want)
		}
	}
}

// expectRejected checks that Open fails permanently, names the cause, and hides the password.
func expectRejected(t *testing.T, s *Settings, want string) {
	t.Helper()
	_, err := tryOpen(t, settingsFor(s))
	var unreachable *agent.UnreachableError
	if err == nil || !strings.Contains(err.Error(), want) || errors.As(err, &unreachable) || strings.Contains(err.Error(), redistest.Password) {
		t.Errorf("%v, want a permanent error with %q", err, want)
	}
}

func expectUnreachable(t *testing.T, s *Settings, want string) {
	t.Helper()
	_, err := tryOpen(t, settingsFor(s))
	var unreachable *agent.UnreachableError
	if !errors.As(err, &unreachable) || !strings.Contains(err.Error(), want) {
		t.Errorf("%v, want a temporary error with %q", err, want)
	}
}

func expectUsable(t *testing.T, s *Settings) {
	t.Helper()
	f := open(t, settingsFor(s), nil)
	f.commit(f.prepare(transfer))
}

func TestUnsafeServersAreRejected(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Options{})
	f := openOn(t, server)
	trusting := withDSN(server.DSN(1))
	trusting.TrustSettings = true // it does not override what the server reveals
	for _, c := range [][3]string{
		{"appendfsync", "everysec", "always"},
		{"no-appendfsync-on-rewrite", "yes", "no"},
		{"maxmemory-policy", "allkeys-lru", "volatile-lru"},
		{"appendonly", "no", "no"},
	} {
		f.do("CONFIG SET " + c[0] + " " + c[1])
		expectRejected(t, withDSN(server.DSN(1)), c[0]+" "+c[1])
		expectRejected(t, trusting, c[0]+" "+c[1])
		f.do("CONFIG SET " + c[0] + " " + c[2])
	}
	if n := server.Client(t, 1).DBSize(t.Context()).Val(); n != 0 {
		t.Errorf("a rejected agent wrote %d keys, want 0", n)
	}
	// These cases would need an older Redis and a Sentinel, so test only their replies to INFO.
	for info, want := range map[string]string{"redis_version:6.2.14": "7 or later", "redis_version:7.2.4\r\nserver_mode:sentinel": "Sentinel"} {
		if err := checkInfo(parseInfo(info)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", info, err)
		}
	}
}

func TestClusterModeIsRejected(t *testing.T) {
	t.Parallel()
	bus, err := freeport.Address()
	if err != nil {
		t.Fatal(err)
	}
	_, port, _ := net.SplitHostPort(bus)
	server := redistest.Start(t, redistest.Options{Args: []string{"--cluster-enabled", "yes", "--cluster-port", port}})
	for database := range 2 {
		expectRejected(t, withDSN(server.DSN(database)), "is in cluster mode")
	}
}

func TestWrongDatabaseIsRejected(t *testing.T) {
	t.Parallel()
	expectRejected(t, withDSN(shared.DSN(1000)), "no database with the number")
	dsn, direct := newDatabase(t)
	direct.Set(t.Context(), "assent:meta", "text", 0)
	expectRejected(t, withDSN(dsn), "another --prefix")
}

func TestCredentialsAndACLAreCheckedAtStartup(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Options{ACL: []string{"~*", "+@all"}})
	admin := openOn(t, server)
	expectUsable(t, withDSN("unix://app:"+redistest.Password+"@"+server.Socket+"?db=1"))
	for _, user := range []string{"", "app:wrong-" + redistest.Password + "@", redistest.Password + "@"} {
		expectRejected(t, withDSN("redis://"+user+server.Address), "user name or password")
	}
	for rules, want := range map[string]string{
		"-info": "grant +info", "-config": "--trust-settings", "-evalsha": "+evalsha", "-pexpireat -zrem": "+pexpireat +zrem",
		"resetkeys ~shop:*": "~assent:*", "resetkeys ~assent:meta": "~assent:*",
	} {
		admin.do("ACL SETUSER app ~* +@all; ACL SETUSER app resetkeys ~from ~assent:* " + rules)
		expectRejected(t, withDSN(server.DSN(0)), want)
	}
	// The rules that the guide recommends.
	admin.do("ACL SETUSER app resetkeys -@all ~assent:* ~from ~to +@read +@write +@scripting +@connection -@dangerous +time +info +config|get")
	expectUsable(t, withDSN(server.DSN(2)))
	admin.do("ACL SETUSER app -config")
	trusting := withDSN(server.DSN(0))
	trusting.TrustSettings = true
	expectUsable(t, trusting)
}

func TestTLSVerifiesServerAndPresentsClientCertificate(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Options{TLS: true})
	other, err := certtest.NewFiles(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	with := func(dsn, ca string, client certtest.Files) *Settings {
		return &Settings{Connection: agent.Connection{DSN: dsn, DSNCA: ca, DSNCert: client.ClientCert, DSNKey: client.ClientKey}}
	}
	own := server.Certificates
	expectUsable(t, with(server.DSN(0), own.CA, own))
	expectUsable(t, with("redis://"+server.Address, own.CA, own)) // the flags turn TLS on
	expectRejected(t, with(server.DSN(0), "", own), "--dsn-ca")
	expectRejected(t, with(server.DSN(0), other.CA, own), "--dsn-ca")
	expectRejected(t, with(strings.Replace(server.DSN(0), "127.0.0.1", "localhost", 1), own.CA, own), "host name")
	// Whether the server's alert or its reset arrives first varies, so the error may count as temporary.
	for _, client := range []certtest.Files{{}, other} {
		if _, err := tryOpen(t, settingsFor(with(server.DSN(0), own.CA, client))); err == nil || !strings.Contains(err.Error(), "--dsn-cert") {
			t.Errorf("without an accepted certificate: %v", err)
		}
	}
	expectUnreachable(t, withDSN("redis://"+server.Address), "rediss://")
	server.Kill()
	expectUnreachable(t, with(server.DSN(0), own.CA, own), "refused")
}
