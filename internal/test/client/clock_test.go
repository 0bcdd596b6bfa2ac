package client

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// otherTime is a fake coordinator with two shards whose clocks are skewed. Like a real one, it
// rejects ids whose timestamps are too far from the shard's clock.
type otherTime struct {
	ahead [2]time.Duration

	mu      sync.Mutex
	lose    int // how many responses to begin requests to drop
	begun   map[string]bool
	refused int
}

func (o *otherTime) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var body struct{ ID string }
	_ = json.NewDecoder(r.Body).Decode(&body) // only requests that begin a transaction have one
	if body.ID == "" {
		if parts := strings.Split(r.URL.Path, "/"); len(parts) > 3 {
			body.ID = parts[3]
		}
	}
	id, err := txnid.Parse(body.ID)
	if err != nil {
		http.NotFound(w, r)
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	home := id.Shard(2)
	now := time.Now().Add(o.ahead[home])
	off := time.UnixMilli(int64(id.UnixMs())).Sub(now)
	why, status := "", http.StatusOK
	switch {
	case o.begun[body.ID]:
	case off > time.Minute:
		why, status = "ID_FROM_FUTURE", http.StatusBadRequest
	case off < -time.Minute:
		why, status = "ID_EXPIRED", http.StatusGone
	}
	if o.lose > 0 {
		o.lose--
		panic(http.ErrAbortHandler)
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	if why != "" {
		o.refused++
		fmt.Fprintf(w, `{"code":3,"message":"no","details":[{"reason":%q,"domain":"assent","metadata":{"coordinator_time_ms":"%d","shard":"%d","shards":"2"}}]}`, why, now.UnixMilli(), home)
		return
	}
	o.begun[body.ID] = true
	fmt.Fprintf(w, `{"id":%q,"state":"committed"}`, body.ID)
}

func clientOf(t *testing.T, o *otherTime) *assent.Client {
	t.Helper()
	o.begun = map[string]bool{}
	web := httptest.NewServer(o)
	t.Cleanup(web.Close)
	c, err := assent.New(assent.Config{Endpoints: []string{web.URL}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// A client whose clock is off by an hour learns each shard's offset once, and again when a
// shard's clock is corrected.
func TestClientCompensatesForClockSkew(t *testing.T) {
	o := &otherTime{ahead: [2]time.Duration{time.Hour, -time.Hour}}
	c := clientOf(t, o)
	for _, learned := range []int{2, 3} {
		for range 40 {
			if _, err := c.Submit(t.Context(), assent.Submission{}); err != nil {
				t.Fatal(err)
			}
			if err := c.Run(t.Context(), func(context.Context, *assent.Tx) error { return nil }); err != nil {
				t.Fatal(err)
			}
		}
		o.mu.Lock()
		if o.refused != learned || len(o.begun) != 80*(learned-1) {
			t.Errorf("%d ids were rejected, want %d; %d transactions began, want %d", o.refused, learned, len(o.begun), 80*(learned-1))
		}
		o.ahead[0] = 0
		o.mu.Unlock()
	}
}

// If an earlier attempt may have been accepted, a new id could apply the work twice.
func TestNoNewIDAfterLostResponse(t *testing.T) {
	o := &otherTime{ahead: [2]time.Duration{time.Hour, time.Hour}, lose: 1}
	c := clientOf(t, o)
	if _, err := c.Submit(t.Context(), assent.Submission{}); err == nil || len(o.begun) > 0 {
		t.Errorf("%v, %d transactions", err, len(o.begun))
	}
}
