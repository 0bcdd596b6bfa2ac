//go:build integration

package kafka

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/assent-tx/assent/internal/test/support/dsntest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestNewConnectionsUseARotatedPassword(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	s := f.createUser(kadm.ScramSha512)
	dsn := s.DSN
	file, replace := dsntest.File(t, strings.Replace(dsn, "word", "old", 1))
	s.DSN, s.DSNFile = "", file
	target, err := s.parse(nil)
	testkit.NoError(f, err)
	options, err := s.options(target, slog.New(slog.DiscardHandler))
	testkit.NoError(f, err)
	client, err := kgo.NewClient(options...)
	testkit.NoError(f, err)
	defer client.Close()
	if err := client.Ping(f.ctx()); err == nil {
		t.Fatal("the broker accepts the old password")
	}
	replace(dsn)
	testkit.NoError(f, client.Ping(f.ctx()))
}
