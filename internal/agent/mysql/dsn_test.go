//go:build integration

package mysql

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/agent/sqlagent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestCommonDSNFormsAreParsed(t *testing.T) {
	const usual = "app|s3cret|tcp|db:3306|bank|map[]"
	for text, want := range map[string]string{
		"app:s3cret@tcp(db:3306)/bank":                                          usual,
		"app:s3cret@tcp(db)/bank?parseTime=true&loc=Local&charset=utf8":         usual,
		"app:s3cret@tcp(db)/bank?multiStatements=true&clientFoundRows=false":    usual,
		"app:s3cret@db:3306/bank":                                               usual,
		"mysql://app:s3cret@db/bank":                                            usual,
		"mysql://app:s3%63ret@tcp(db:3306)/bank":                                usual,
		"MariaDB+pymysql://app:s3cret@db:3306/bank?charset=utf8mb4":             usual,
		`export DATABASE_URL="mysql2://app:s3cret@db/bank" # production`:        usual,
		`DSN='app:s3cret@tcp(db:3306)/bank'`:                                    usual,
		"jdbc:mysql://db/bank?user=app&password=s3cret&serverTimezone=UTC":      usual,
		"spring.datasource.url=jdbc:mariadb://db/bank?user=app&password=s3cret": usual,

		"app:a@b/c?d:(e)%f://@tcp([::1])/bank":        "app|a@b/c?d:(e)%f://|tcp|[::1]:3306|bank|map[]",
		"mysql://app:a%40b%2Fc@[::1]:3307/bank":       "app|a@b/c|tcp|[::1]:3307|bank|map[]",
		"jdbc:mysql://db/bank?user=app&password=a@b":  "app|a@b|tcp|db:3306|bank|map[]",
		"jdbc:mysql://db/bank?user=app&password=a@/b": "app|a@/b|tcp|db:3306|bank|map[]",
		"app@/bank":                                                                "app||tcp|127.0.0.1:3306|bank|map[]",
		"app@unix(/run/mysqld/mysqld.sock)/bank":                                   "app||unix|/run/mysqld/mysqld.sock|bank|map[]",
		"mysql+pymysql://app@/bank?unix_socket=/run/my.sock":                       "app||unix|/run/my.sock|bank|map[]",
		"app@tcp(db)/bank?time_zone='+02:00'&sql_mode=ANSI":                        "app||tcp|db:3306|bank|map[sql_mode:ANSI time_zone:'+02:00']",
		"mysql://app@db/bank?time_zone=Europe/Paris":                               "app||tcp|db:3306|bank|map[time_zone:'Europe/Paris']",
		"jdbc:mysql://app@db/bank?sessionVariables=sql_mode='A,B',wait_timeout=60": "app||tcp|db:3306|bank|map[sql_mode:'A,B' wait_timeout:60]",
	} {
		d, err := parseDSN(text)
		if err != nil {
			t.Errorf("%s: %v", text, err)
		} else if got := fmt.Sprintf("%s|%s|%s|%s|%s|%v", d.user, d.password, d.network, d.address, d.database, d.variables); got != want {
			t.Errorf("%s:\ngot  %s\nwant %s", text, got, want)
		}
	}
}

func validSettings(dsn string) *Settings {
	return &Settings{
		Connection: agent.Connection{DSN: dsn}, LockTimeout: time.Second,
		Sessions: sqlagent.Sessions{MaxConnections: 8, OpenIdle: time.Minute},
	}
}

func TestInvalidDSNsAreRejectedWithoutThePassword(t *testing.T) {
	for text, want := range map[string]string{
		"postgres://app:s3cret@/bank":                               "another kind of database",
		"Server=db;Uid=app;Pwd=s3cret@1;Database=bank":              "cannot be read",
		"host=db password=s3cret":                                   "cannot be read",
		"app:s3cret@tcp(db:3306/bank":                               "cannot be read",
		"app:s3cret@tcp(db:3306)":                                   "cannot be read",
		"app:s3cret@tcp(db:3306)/":                                  "no database",
		"mysql://app:s3cret@db":                                     "no database",
		"jdbc:mysql://db/bank?password=s3cret":                      "no user",
		"app:s3cret@tcp(${HOST})/bank":                              "invalid address",
		"app:s3cret@tcp(db:port)/bank":                              "invalid address",
		"app:${PASSWORD}@tcp(db)/bank":                              "unexpanded variable",
		"mysql://app:s3cret@db1,db2/bank":                           "exactly one host",
		"mysql://app:a/s3cret@db/bank":                              "",
		"mysql://app:1?s3cret@db/bank":                              "",
		"mysql://app:s3cret%@tcp(db)/bank":                          "valid escape",
		"jdbc:mysql://db/bank?user=app&password=a&s3cret":           "%26",
		"app:s3cret@tcp(db)/bank?strict=true":                       `unsupported parameter "strict"`,
		"app:s3cret@tcp(db)/bank?tls=custom":                        "invalid TLS mode",
		"app:s3cret@tcp(db)/bank?allowCleartextPasswords=true":      "without requiring TLS",
		"mysql://app:s3cret@db/bank?ssl-ca=ca.pem":                  "--dsn-ca",
		"mysql://app:s3cret@db/bank?character_set_client=gbk":       "utf8mb4",
		"mysql://app:s3cret@db/bank?sessionVariables=sql_log_bin=0": "replicas",
	} {
		if err := validSettings(text).Validate(); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%s: got %v, want %q and no password", text, err, want)
		}
	}
}

func TestTLSModeFollowsDSNAndFlags(t *testing.T) {
	for _, c := range []struct {
		query, ca string
		want      tlsMode
	}{
		{"", "", tlsPreferred},
		{"", "ca.pem", tlsVerifyIdentity},
		{"tls=preferred", "ca.pem", tlsVerifyIdentity},
		{"tls=true", "", tlsVerifyIdentity},
		{"tls=skip-verify", "", tlsRequired},
		{"ssl-mode=REQUIRED", "ca.pem", tlsVerifyCA},
		{"sslMode=VERIFY_CA", "ca.pem", tlsVerifyCA},
		{"sslMode=verify-full&useSSL=false", "", tlsVerifyIdentity},
		{"useSSL=false", "", tlsDisabled},
		{"useSSL=true&verifyServerCertificate=false", "", tlsRequired},
		{"requireSSL=true", "", tlsVerifyIdentity},
	} {
		d := testkit.Must(parseDSN("mysql://app@db/bank?" + c.query))
		if got, err := d.effectiveTLS(&agent.Connection{DSNCA: c.ca}); err != nil || got != c.want {
			t.Errorf("%+v: got %d, %v", c, got, err)
		}
	}
	if _, err := testkit.Must(parseDSN("app@/bank?tls=false")).effectiveTLS(&agent.Connection{DSNCA: "ca.pem"}); err == nil {
		t.Error("--dsn-ca was ignored")
	}
}

func TestInvalidFlagsAreRejected(t *testing.T) {
	if err := validSettings("app@/bank").Validate(); err != nil {
		t.Fatal(err)
	}
	for want, edit := range map[string]func(*Settings){
		"whole seconds":          func(s *Settings) { s.LockTimeout = 1500 * time.Millisecond },
		"use 4 or more":          func(s *Settings) { s.MaxConnections = 3 },
		"--allow-spare-branches": func(s *Settings) { s.AllowSpareBranches, s.MaxOpenBranches = true, 1 },
		"--max-open-branches":    func(s *Settings) { s.MaxOpenBranches = 5 },
	} {
		s := validSettings("app@/bank")
		edit(s)
		if err := s.Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
