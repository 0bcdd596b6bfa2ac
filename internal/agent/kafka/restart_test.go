//go:build integration

package kafka

import (
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/assent-tx/assent/internal/test/support/dsntest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestRestartCheckFindsWhatOpenConnectionsHide(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	a := testkit.Value(f.tryOpen(f.createUser(kadm.ScramSha512)))(t)
	dsntest.ExpectRestart(t, a, "")

	f.allow(topicACL(a.broker.topics.marker), kadm.OpDescribe)
	dsntest.ExpectRestart(t, a, "needs the permissions")

	deleted, err := f.admin.AlterUserSCRAMs(f.ctx(), []kadm.DeleteSCRAM{{User: f.service, Mechanism: kadm.ScramSha512}}, nil)
	testkit.NoError(f, errors.Join(err, deleted.Error()))
	f.barrier()
	dsntest.ExpectRestart(t, a, "check the DSN's user")
}
