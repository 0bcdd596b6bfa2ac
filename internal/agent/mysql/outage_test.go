//go:build integration

package mysql

import (
	"errors"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/mysqltest"
	"github.com/assent-tx/assent/participant"
)

func TestOutageIsReportedWithItsCause(t *testing.T) {
	t.Parallel()
	f := fixtureOn(t, mysqltest.Start(t, mysqltest.Options{}))
	a := f.open()
	expect := func(cause string) {
		t.Helper()
		id := newID()
		_, err := a.Prepare(t.Context(), prepareCall(id, op(insertEffect(id))))
		if got := participant.Diagnose(err); !errors.Is(got, participant.ErrUnavailable) || !strings.Contains(got.Error(), cause) {
			t.Errorf("diagnosis = %v for %v, want an outage with %q", got, err, cause)
		}
	}
	f.exec("SET GLOBAL innodb_flush_log_at_trx_commit = 2")
	expect("innodb_flush_log_at_trx_commit=2")
	f.exec("SET GLOBAL read_only = 1")
	expect("read-only")
	f.server.Kill()
	expect("the connection to its server failed")
}
