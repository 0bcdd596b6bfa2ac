//go:build integration

package mysql

import (
	"context"
	"io"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/mysqltest"
	"github.com/assent-tx/assent/internal/test/support/proxytest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

func TestAgentLeavesASilentServerOnceItsAddressLeadsToAnother(t *testing.T) {
	t.Parallel()
	f := fixtureOn(t, mysqltest.Start(t, mysqltest.Options{}))
	var generation atomic.Int64 // connections from earlier generations get no response
	address := proxytest.Intercept(t, f.server.Address, func(context.Context, io.Writer) proxytest.Filter {
		opened := generation.Load()
		return func(bool, []byte) proxytest.Verdict {
			if opened < generation.Load() {
				return proxytest.Discard
			}
			return proxytest.Forward
		}
	}).Address
	a := f.open((&proxy{address: address}).option(f))
	a.write(withdraw(1, 1))
	f.exec("SET GLOBAL server_id = 77")
	generation.Add(1)
	// All attempts share one long timeout, so that no connection is discarded merely because an attempt timed out.
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	testkit.Eventually(f, func() error {
		_, err := a.Status(ctx, call(newID(), participant.PhaseStatus))
		return err
	})
}
