package wire

import (
	"encoding/json"
	"slices"
	"testing"
	"time"
)

// Nodes that predate service health encode and decode a Use as a plain number.
func TestServiceUsageEncodingIsCompatibleWithOlderNodes(t *testing.T) {
	at := time.UnixMilli(1_750_000_000_000).UTC()
	told := []ShardServiceStatus{{Open: 3}, {Open: 1, Failed: at, Health: ServiceHealth{Failures: 2, FailingSince: at, LastError: "refused"}}}
	text, err := json.Marshal(told)
	if err != nil {
		t.Fatal(err)
	}
	var read []ShardServiceStatus
	if err := json.Unmarshal(text, &read); err != nil || !slices.Equal(read, told) {
		t.Errorf("%s is read as %+v, %v", text, read, err)
	}
	var numbers []int
	if text, err = json.Marshal(told[:1]); err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(text, &numbers); err != nil || !slices.Equal(numbers, []int{3}) {
		t.Errorf("an earlier version reads %s as %v, %v", text, numbers, err)
	}
}

// A response to one shard clears earlier failures at another. Failures from before the
// registration are ignored.
func TestServiceHealthIsMergedAcrossShards(t *testing.T) {
	at := func(s int) time.Time { return time.Unix(1_750_000_000+int64(s), 0) }
	fails := func(first, last int, why string) ShardServiceStatus {
		return ShardServiceStatus{Open: 1, Failed: at(last), Health: ServiceHealth{Failures: last - first + 1, FailingSince: at(first), LastError: why, Waiting: 1, RetryAt: at(last + 10)}}
	}
	answers := ShardServiceStatus{Health: ServiceHealth{Responded: at(5)}}
	for name, c := range map[string]struct {
		registered int
		parts      []ShardServiceStatus
		want       ServiceHealth
	}{
		"response after failures":         {0, []ShardServiceStatus{fails(1, 3, "a"), answers}, ServiceHealth{Responded: at(5), Waiting: 1, RetryAt: at(13)}},
		"failures after a response":       {0, []ShardServiceStatus{fails(4, 7, "a"), answers, fails(6, 9, "b")}, ServiceHealth{Responded: at(5), Failures: 8, FailingSince: at(5), LastError: "b", Waiting: 2, RetryAt: at(17)}},
		"registered again after failures": {20, []ShardServiceStatus{fails(1, 3, "a"), answers}, ServiceHealth{Waiting: 1, RetryAt: at(13)}},
	} {
		s := Service{Registered: at(c.registered)}
		if s.Add(c.parts); s.Health != c.want {
			t.Errorf("%s: health = %+v, want %+v", name, s.Health, c.want)
		}
	}
}
