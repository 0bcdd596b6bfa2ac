package driver

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

func TestBulkActionIsOneEntry(t *testing.T) {
	entry := func(second int64, action, subject, by string, count int) wire.AuditEntry {
		return wire.AuditEntry{At: time.Unix(second, 0), Action: action, Subject: subject, By: by, Reason: "fire", Count: count}
	}
	var got []string
	for _, e := range joinBulkActions([]wire.AuditEntry{
		entry(200, "settle", "t5", "ann", 0),
		entry(199, "settle", "t4", "bob", 0),
		entry(198, "rollback", "t3", "ann", 0),
		entry(150, "settle", "t2", "ann", 0),
		entry(90, "settle", "t1", "ann", 100),
		entry(29, "settle", "t0", "ann", 0),
		entry(28, "drain", "n2", "ann", 0),
		entry(27, "drain", "n1", "ann", 0),
		entry(26, "repair", "t9", "ann", 0),
		entry(25, "repair", "t9", "ann", 0),
	}) {
		got = append(got, fmt.Sprint(e.Subject, " ", e.Count, e.Changes))
	}
	want := []string{"t5 102 [{t5 } {t2 } {t1 }]", "t4 0 []", "t3 0 []", "t0 0 []", "n2 0 []", "n1 0 []", "t9 0 []", "t9 0 []"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
