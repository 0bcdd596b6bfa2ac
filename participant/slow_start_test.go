package participant_test

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/participant"
)

type writerFunc func(string)

func (f writerFunc) Write(b []byte) (int, error) {
	f(string(b))
	return len(b), nil
}

// The test unblocks the start only after the wait has been logged.
func TestBlockedStartIsLogged(t *testing.T) {
	db := openLedger(t, ledgerFile(t))
	db.SetMaxOpenConns(1)
	blocker, err := db.Conn(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	giveUp := time.AfterFunc(time.Minute, func() { _ = blocker.Close() })
	start(t, db, func(c *participant.Config) {
		c.Limits.CallTimeout = 2 * time.Second
		c.Logger = slog.New(slog.NewTextHandler(writerFunc(func(line string) {
			if strings.Contains(line, "the start is waiting for the database") {
				_ = blocker.Close()
			}
		}), nil))
	})
	if !giveUp.Stop() {
		t.Error("the blocked start was not logged")
	}
}
