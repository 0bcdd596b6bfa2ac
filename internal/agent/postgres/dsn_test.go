//go:build integration

package postgres

import (
	"crypto/tls"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/agent"
)

func TestCommonDSNFormsAreParsed(t *testing.T) {
	const want = "postgres://app:secret@h:1/d?sslmode=disable"
	forms := map[string]string{}
	for _, text := range []string{
		want, `"` + want + `"`, "'" + want + "'", " " + want, "\ufeff" + want, want + "\r\n", "POSTGRES" + want[8:], "postgresql" + want[8:], "postgresql+psycopg2" + want[8:], "postgresql+asyncpg" + want[8:],
		"jdbc:postgresql" + want[8:], `"` + want + `",`, `DSN="` + want + `"; # of the bank`, want + " # of the bank", "ASSENT_AGENT_DSN=" + want, "export DATABASE_URL='" + want + "'", "DATABASE_URL = " + want, "dsn: " + want, `dsn: "` + want + `"`, "“" + want + "”", "JDBC_URL=jdbc:postgresql" + want[8:],
	} {
		forms[text] = want
	}
	for text, want := range map[string]string{
		"postgres://app:s@cret@h/d": "postgres://app:s%40cret@h/d", "postgres://h/d?user=a&password=s@cret": "postgres://h/d?user=a&password=s@cret", "postgres://a@h1,h2/d": "postgres://a@h1,h2/d",
		"postgres:///d?host=/run": "postgres:///d?host=/run", "host=h user=a password='a b'": "host=h user=a password='a b'", "service=bank": "service=bank", `DSN="host=h user=a"`: "host=h user=a", `dsn = "host=h user=a"`: "host=h user=a",
		"host=h user=a password=": "host=h user=a password=", `host=h password='it\'s = 1' search_path=x,y options='-c a=b'`: `host=h password='it\'s = 1' search_path=x,y options='-c a=b'`, "host = h user = a": "host = h user = a", "host=h password=user=a": "host=h password=user=a",
		"password=b; host=h": "password=b; host=h", `host=h password='b\' #c'`: `host=h password='b\' #c'`, "host=h password='b\\'\u00a0c'": "host=h password='b\\'\u00a0c'", "password=b, host=h": "password=b, host=h", "host=h password = #b": "host=h password = #b", `host=h password=a\\b # main`: `host=h password=a\\b`,
		"host=::1,10.0.0.1 password=a\\ b": "host=::1,10.0.0.1 password=a\\ b", "postgres://a:b%20c@h/d?application_name=a%20b&search_path=x": "postgres://a:b%20c@h/d?application_name=a%20b&search_path=x",
		"host=h\u00a0user=a password='b\u00a0;user=c'": "host=h user=a password='b\u00a0;user=c'", "host=/run/a;b user=a": "host=/run/a;b user=a",
		"jdbc:postgresql://h/d?currentSchema=a,b&prepareThreshold=0": "postgres://h/d?search_path=a,b", "postgres://h/d?schema=Shop&sslmode=require": "postgres://h/d?search_path=%22Shop%22&sslmode=require",
		"postgres://h/d?schema=public&pgbouncer=true&connection_limit=1": "postgres://h/d", "postgres://h/d?schema=": "postgres://h/d",
		"PGDSN=host=h user=a": "host=h user=a", "host=h application_name=http://x": "host=h application_name=http://x",
	} {
		forms[text] = want
	}
	for text, want := range forms {
		if got, err := ParseDSN(text); err != nil || got != want {
			t.Errorf("ParseDSN(%q) = %q, %v", text, got, err)
		}
		file := filepath.Join(t.TempDir(), "dsn")
		if err := os.WriteFile(file, []byte("\ufeff"+"# of the bank\r\n"+text+"\r\n\r\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := (&Settings{Connection: agent.Connection{DSNFile: file}}).readDSN(); err != nil || got != want {
			t.Errorf("a file with %q: %q, %v", text, got, err)
		}
	}
	multiline := "host=h # the bank's server\r\n  user=a # by name\r\npassword=b"
	if got, err := ParseDSN(multiline); err != nil || strings.Join(strings.Fields(got), " ") != "host=h user=a password=b" {
		t.Errorf("multi-line DSN: %q, %v", got, err)
	}
	for _, text := range []string{
		"postgres://app:secret@h/d\npostgres://app:secret@h/e", "", "h", "app:secret@h/d?sslmode=disable", "mysql://app:secret@h/d", "postgres://app:secret/x@h/d", "postgres://app:s@secret/x@h/d", "host=h;user=a;password=secret", "host=h, user=a, password=secret", "password=secret;host=h", "user=a; password=secret; host=h",
		"host=\"h\" password=secret", "host=“h” password=secret", "postgres://app:secret@$HOST/d", "postgres://app:secret@h\u200b/d", "postgres://app:secret@h;/d", "cG9zdGdyZXM6Ly9hcHA6c2VjcmV0QGgvZA==", "/run/secrets/dsn",
	} {
		if got, err := ParseDSN(text); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("ParseDSN(%q) = %q, %v; want an error that omits the password", text, got, err)
		}
	}
	for text, want := range map[string]string{ // DSNs from other tools, or pasted with extra text
		"Host=h user=a password=secret": `"Host": use host`, "hostname=h user=a password=secret": `"hostname": use host`, "hostaddr=127.0.0.1 user=a password=secret": `"hostaddr": use host`, "server=h user=a password=secret": "use host",
		"host=h username=a password=secret": `"username": use user`, "host=h\nport=1\nusername=a\npassword=secret": "use user", "postgres://h/d?username=a&password=secret": "use user", "postgres:///d?hostname=h&password=secret": "use host",
		"host= user=a password=secret": `no value for "host"`, "host=h user=a password= dbname=d": `no value for "password"`, "host=h:1 user=a password=secret": "includes a port", "postgres:///d?host=h:1&user=a": "includes a port",
		"host=h password=\"my secret\" user=a": "'…'", "host=h password=my secret user=a": "'…'", "host=h password='my's secret' user=a": "'…'", "[bank]\nhost=h\npassword=secret": "'…'",
		"postgres://app:100%secret@h/d": "%25", "postgres://app:my secret@h/d": "%20", "postgres://app:secret%@h/d": "%25", "postgres://app:${PASSWORD}@h/d": "unexpanded variable", "host=h user=a password=${PASSWORD}": "unexpanded variable",
		"psql postgres://app:secret@h/d": "text before postgres://", "- DSN=postgres://app:secret@h/d": "text before postgres://", "<postgresql+psycopg2://app:secret@h/d>": "text before postgres://",
		"postgres://app:secret@h/d?sslmode=Require": "verify-full", "host=h password=secret sslmode=on": "verify-full",
	} {
		if got, err := ParseDSN(text); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("ParseDSN(%q) = %q, %v; want an error that omits the password", text, got, err)
		}
	}
	if _, err := (&Settings{Connection: agent.Connection{DSNFile: "postgres://app:secret@h/d"}}).readDSN(); err == nil || strings.Contains(err.Error(), "secret") {
		t.Error(err)
	}
}

func TestPGHOSTCountsAsAHost(t *testing.T) {
	t.Setenv("PGHOST", "/run/postgresql")
	if hostless("dbname=shop") {
		t.Error("the host is reported as missing")
	}
}

func TestDSNWithoutHostIsDetected(t *testing.T) {
	t.Setenv("PGHOST", "")
	for dsn, want := range map[string]bool{
		"postgres://a:b@/d": true, "postgres://a:b@:5432/d": true, "postgres:///d": true, "postgres://?sslmode=disable": true, "user=a password=b": true, "postgres://": true,
		"postgres://a:b@h/d": false, "postgres://h": false, "postgres:///d?host=/run": false, "postgres://a@/d?sslmode=disable&host=h": false, "host=h": false, "user=a host = h": false, "service=bank": false, "postgres://a:b@[::1]/d": false,
	} {
		if got := hostless(dsn); got != want {
			t.Errorf("hostless(%s) = %v", dsn, got)
		}
	}
}

func TestTLSFlagsApplyUnlessTheDSNConflicts(t *testing.T) {
	ca := newAuthority(t)
	cert, key := ca.issue("app")
	flags := agent.Connection{DSNCA: ca.file, DSNCert: filepath.Join(t.TempDir(), "cert"), DSNKey: filepath.Join(t.TempDir(), "key")}
	if err := errors.Join(os.WriteFile(flags.DSNCert, cert, 0o600), os.WriteFile(flags.DSNKey, key, 0o600)); err != nil {
		t.Fatal(err)
	}
	for _, flags.DSN = range []string{"postgres://app@a,b/bank", "postgres://app@a,b/bank?sslmode=verify-full", "host=a,b user=app password="} {
		conf, err := (&Settings{Connection: flags}).pool(nil)
		if err != nil || len(conf.ConnConfig.Fallbacks) != 1 {
			t.Fatalf("%s: %v", flags.DSN, err)
		}
		for host, c := range map[string]*tls.Config{"a": conf.ConnConfig.TLSConfig, "b": conf.ConnConfig.Fallbacks[0].TLSConfig} {
			if c == nil || c.ServerName != host || c.InsecureSkipVerify || c.RootCAs == nil || c.GetClientCertificate == nil {
				t.Errorf("%s: host %s has %+v", flags.DSN, host, c)
			}
		}
	}
	for _, flags.DSN = range []string{"postgres://a/bank?sslmode=prefer", "host=a sslrootcert=other.pem"} {
		if _, err := (&Settings{Connection: flags}).pool(nil); err == nil || !strings.Contains(err.Error(), "--dsn-ca") {
			t.Errorf("%s: got %v, want a conflict with the flags", flags.DSN, err)
		}
	}
}
