package participant_test

import (
	"context"
	"database/sql/driver"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/assent-tx/assent/participant"
)

func TestKnownCausesAreNamedWithoutTheirText(t *testing.T) {
	refused := &net.OpError{Op: "dial", Net: "tcp", Err: os.NewSyscallError("connect", syscall.ECONNREFUSED)}
	const internal, busy = http.StatusInternalServerError, http.StatusServiceUnavailable
	for _, c := range []struct {
		err         error
		status      int
		text        string
		unavailable bool
	}{
		{participant.Unavailable(errors.New("the queue is down")), busy, "the queue is down", true},
		{refused, busy, "connection refused", true},
		{&net.OpError{Op: "dial", Err: os.ErrDeadlineExceeded}, busy, "no connection within", true},
		{&net.OpError{Op: "dial", Err: &net.DNSError{Name: "hunter2"}}, busy, "cannot be resolved", true},
		{driver.ErrBadConn, busy, "was closed", true},
		{mysql.ErrInvalidConn, busy, "was closed", true},
		{&pgconn.PgError{Code: "28P01", Message: "hunter2"}, busy, "rejected the login", true},
		{&pgconn.PgError{Code: "53100", Message: "hunter2"}, busy, "full (SQLSTATE 53100)", true},
		{&pgconn.PgError{Code: "42501", Message: "hunter2"}, busy, "lacks a privilege", false},
		{&mysql.MySQLError{Number: 1040, Message: "hunter2"}, busy, "max_connections", true},
		{&mysql.MySQLError{Number: 1146, Message: "hunter2"}, busy, "does not exist", false},

		{context.DeadlineExceeded, busy, "not done in time", false},
		{&pgconn.PgError{Code: "53100", Routine: "exec_stmt_raise"}, internal, "internal error", false},
		{&pgconn.PgError{Code: "XX000"}, internal, "internal error", false},
		{&url.Error{Op: "Post", URL: "http://hook.invalid", Err: refused}, internal, "internal error", false},
		{io.ErrUnexpectedEOF, internal, "internal error", false},
	} {
		w := fixedAction{fmt.Errorf("password hunter2: %w", c.err)}.respond("actions/send/do", "application/json", "{}")
		var body struct {
			Error       string
			Unavailable bool
		}
		if err := json.Unmarshal(w.Body.Bytes(), &body); err != nil {
			t.Fatal(err)
		}
		if w.Code != c.status || !strings.Contains(body.Error, c.text) || body.Unavailable != c.unavailable || strings.Contains(body.Error, "hunter2") {
			t.Errorf("%v: got %d %s, want %d with %q, unavailable = %t, and no password", c.err, w.Code, w.Body, c.status, c.text, c.unavailable)
		}
	}
}

// The text of a failed guard on PostgreSQL says nothing by itself.
func TestLogNamesTheKnownCause(t *testing.T) {
	var log strings.Builder
	failed := &pgconn.PgError{Code: "42704", Message: `unrecognized configuration parameter "assent.tables_are_incomplete"`}
	fixedAction{failed}.respondAndLog(slog.NewTextHandler(&log, nil), "actions/send/do", "application/json", "{}")
	if !strings.Contains(log.String(), "TABLES_INCOMPLETE") || !strings.Contains(log.String(), "AllowRecreatedTables") {
		t.Errorf("the log lacks the reason or the hint: %s", &log)
	}
}
