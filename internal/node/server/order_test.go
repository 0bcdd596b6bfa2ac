package server

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

func TestEmptyOrderKeyIsLoggedOnce(t *testing.T) {
	for path, step := range map[string]string{"/v1/transactions": "", "/v1/transactions/" + someID + "/operations": `"step":1,`} {
		for order, want := range map[string]int{``: 0, `,"order":null`: 0, `,"order":"k"`: 0, `,"order":""`: 1} {
			var log strings.Builder
			s := newServer(t, &fake{}, Limits{})
			s.log = slog.New(slog.NewTextHandler(&log, nil))
			for range 2 {
				if w := send(t, s, "POST", path, `{`+step+`"operations":[{"service":"a","action":"send","payload":1`+order+`}]}`); w.Code != 200 {
					t.Fatalf("%s with %s: status %d: %s", path, order, w.Code, w.Body)
				}
			}
			if got := strings.Count(log.String(), "empty order key"); got != want {
				t.Errorf("%s with %s: %d warnings, want %d", path, order, got, want)
			}
		}
	}
}

func TestHeadOfQueueIsRedacted(t *testing.T) {
	got := withoutOtherIDs(wire.Transaction{Branches: []wire.Branch{{Queued: true, QueuedBehind: someID}}}).Branches[0]
	if !got.Queued || got.QueuedBehind != "" {
		t.Errorf("branch = %+v, want it queued without the other id", got)
	}
}
