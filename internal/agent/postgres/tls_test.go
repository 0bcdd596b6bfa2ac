//go:build integration

package postgres

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/certtest"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// Sessions are encrypted, and a server that fails verification receives
// neither the password nor a branch.
func TestTLSEncryptsSessionsAndVerifiesTheServer(t *testing.T) {
	ours, others := newAuthority(t), newAuthority(t)
	c := pgtest.Start(t)
	serve := func(names ...string) {
		t.Helper()
		cert, key := ours.issue(names...)
		if err := errors.Join(c.Provide("server.crt", cert), c.Provide("server.key", key)); err != nil {
			t.Fatal(err)
		}
		if err := c.SQL(t.Context(), "postgres", "ALTER SYSTEM SET ssl = on", "SELECT pg_reload_conf()"); err != nil {
			t.Fatal(err)
		}
		testkit.Eventually(t, func() error { return presents(t.Context(), c, cert) }) // reloading takes a moment
	}
	if err := c.Provide("pg_hba.conf", []byte("hostssl all app 127.0.0.1/32 scram-sha-256\nhost all postgres 127.0.0.1/32 trust\n")); err != nil {
		t.Fatal(err)
	}
	serve("127.0.0.1")
	if err := c.SQL(t.Context(), "postgres", "CREATE ROLE app LOGIN PASSWORD 's3cret'", "CREATE DATABASE bank OWNER app"); err != nil {
		t.Fatal(err)
	}
	if err := c.SQL(t.Context(), "bank", "SET ROLE app; CREATE TABLE account (id int PRIMARY KEY, balance bigint NOT NULL); INSERT INTO account VALUES (1, 100), (2, 100)"); err != nil {
		t.Fatal(err)
	}
	dsn := func(mode, roots string) string {
		return fmt.Sprintf("postgres://app:s3cret@127.0.0.1:%d/bank?sslmode=%s&sslrootcert=%s", c.Port, mode, roots)
	}
	refused := func(dsn, want string) {
		t.Helper()
		err := tryOpen(t.Context(), dsn)
		if err == nil {
			t.Fatalf("accepted; want %q", want)
		}
		if text := err.Error(); !strings.Contains(text, want) || strings.Contains(text, "s3cret") || strings.Contains(text, dsn) {
			t.Errorf("want %q: %v", want, err)
		}
	}

	refused(dsn("verify-full", others.file), "certificate signed by unknown authority")
	refused(dsn("verify-ca", others.file), "certificate")
	refused(dsn("disable", ours.file), "no pg_hba.conf entry")
	refused(dsn("verify-full", filepath.Join(t.TempDir(), "absent.pem")), "absent.pem: no such file")

	a := start(t, dsn("verify-full", ours.file), func(s *Settings) { s.LockTimeout, s.StatementTimeout = 20*time.Second, 20*time.Second })
	db := open(t, c.DSN("bank"))
	first := newID()
	vote(t, a, prepareCall(first, op(`{"sql":"UPDATE account SET balance = balance - 5 WHERE id = 1","expect":{"rows":1}}`)), "yes", "") // binds the database
	again := newID()
	vote(t, a, prepareCall(again, op(`{"sql":"UPDATE account SET balance = balance - 5 WHERE id = 2","expect":{"rows":1}}`)), "yes", "") // in one trip
	finish(t, a, again, participant.PhaseCommit, participant.OutcomeCommitted)
	if got := queryValue[string](t, db, `SELECT count(*) > 0 AND bool_and(ssl) FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) WHERE application_name = 'assent agent bank'`); got != "true" {
		t.Errorf("all sessions are encrypted: %s", got)
	}

	// A rollback also cancels running work over TLS.
	ctx, cancel := context.WithCancel(t.Context())
	gone, given := make(chan error, 1), newID()
	go func() {
		_, err := a.Prepare(ctx, prepareCall(given, op(`{"sql":"UPDATE account SET balance = balance - 1 WHERE id = 1"}`)))
		gone <- err
	}()
	waits := func(want int) func() error {
		return func() error {
			if n := queryValue[int](t, db, `SELECT count(*) FROM pg_stat_activity WHERE usename = 'app' AND wait_event_type = 'Lock'`); n != want {
				return fmt.Errorf("%d sessions wait for a row, want %d", n, want)
			}
			return nil
		}
	}
	testkit.Eventually(t, waits(1))
	cancel()
	if err := <-gone; err == nil {
		t.Error("the canceled call succeeded")
	}
	finish(t, a, given, participant.PhaseRollback, participant.OutcomeRolledBack)
	testkit.Eventually(t, waits(0))
	finish(t, a, first, participant.PhaseCommit, participant.OutcomeCommitted)

	// The server's certificate is renewed for another name.
	serve("db.example")
	refused(dsn("verify-full", ours.file), "127.0.0.1")
	start(t, dsn("verify-ca", ours.file), nil)
}

// presents returns an error unless the server presents the certificate to new sessions.
func presents(ctx context.Context, c *pgtest.Cluster, cert []byte) error {
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", fmt.Sprintf("127.0.0.1:%d", c.Port))
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(5 * time.Second)); err != nil {
		return err
	}
	request := []byte{0, 0, 0, 8, 4, 210, 22, 47} // SSLRequest
	if _, err := conn.Write(request); err != nil {
		return err
	}
	answer := make([]byte, 1)
	if _, err := conn.Read(answer); err != nil || answer[0] != 'S' {
		return fmt.Errorf("the server answers %q to a request for TLS: %w", answer, err)
	}
	client := tls.Client(conn, &tls.Config{InsecureSkipVerify: true}) //nolint:gosec // compared below
	if err := client.HandshakeContext(ctx); err != nil {
		return err
	}
	shown := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: client.ConnectionState().PeerCertificates[0].Raw})
	if !bytes.Equal(shown, cert) {
		return errors.New("the server shows another certificate")
	}
	return nil
}

// authority is a CA with its certificate in a file.
type authority struct {
	*certtest.Authority
	file string
}

func newAuthority(t *testing.T) *authority {
	t.Helper()
	a := &authority{certtest.NewAuthority("ca"), filepath.Join(t.TempDir(), "ca.pem")}
	if err := os.WriteFile(a.file, a.Cert, 0o600); err != nil {
		t.Fatal(err)
	}
	return a
}

// issue returns a certificate for these names and its key, in PEM.
func (a *authority) issue(names ...string) (cert, key []byte) {
	pair := a.Issue(names[0], names...)
	return pair.Cert, pair.Key
}
