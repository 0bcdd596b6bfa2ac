//go:build deep

package mysqltest_test

import (
	"crypto/tls"
	"crypto/x509"
	"os"
	"testing"

	"github.com/go-sql-driver/mysql"
	"go.uber.org/goleak"

	"github.com/assent-tx/assent/internal/test/support/mysqltest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestServerKeepsDataAndOptionsAcrossACrash(t *testing.T) {
	s := mysqltest.Start(t, mysqltest.Options{Binlog: true, TLS: true, Flags: []string{"--require-secure-transport=ON"}})
	name := s.Database(t, "CREATE TABLE t (a INT, b INT)", "INSERT INTO t VALUES (1, NULL)")
	s.Kill()
	if err := s.SQL(t.Context(), name, "DO 1"); err == nil {
		t.Fatal("the killed server responds")
	}
	if err := s.Restart(); err != nil {
		t.Fatal(err)
	}
	if got, err := s.Query(t.Context(), name, "SELECT a, b, @@log_bin FROM t"); err != nil || got != "1||1" {
		t.Fatalf("got %q, %v", got, err)
	}

	ca, err := os.ReadFile(s.TLS.CA)
	if err != nil {
		t.Fatal(err)
	}
	client, err := tls.LoadX509KeyPair(s.TLS.ClientCert, s.TLS.ClientKey)
	if err != nil {
		t.Fatal(err)
	}
	config := &tls.Config{RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{client}}
	config.RootCAs.AppendCertsFromPEM(ca)
	if err := mysql.RegisterTLSConfig("test", config); err != nil {
		t.Fatal(err)
	}
	if err := s.Open(t, name+"?tls=test").Ping(); err != nil {
		t.Errorf("with TLS: %v", err)
	}
	if err := s.Open(t, name).Ping(); err == nil {
		t.Error("connected without TLS")
	}
}
