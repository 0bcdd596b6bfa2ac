//go:build integration

package kafka

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/assent-tx/assent/internal/test/support/dsntest"
)

func TestNewConnectionsUseARotatedPassword(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	s := f.createUser(kadm.ScramSha512)
	dsn := s.DSN
	file, replace := dsntest.File(t, strings.Replace(dsn, "word", "old", 1))
	s.DSN, s.DSNFile = "", file
	target, err := s.parse(nil)
	f.must(err)
	options, err := s.options(target, slog.New(slog.DiscardHandler))
	f.must(err)
	client, err := kgo.NewClient(options...)
	f.must(err)
	defer client.Close()
	if err := client.Ping(f.ctx()); err == nil {
		t.Fatal("the broker accepts the old password")
	}
	replace(dsn)
	f.must(client.Ping(f.ctx()))
}
