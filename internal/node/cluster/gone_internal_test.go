package cluster

import (
	"testing"

	"github.com/assent-tx/assent/internal/node/replog"
)

func TestChooseLastCopy(t *testing.T) {
	voters := []replog.Replica{{Member: "a", Voter: true}, {Member: "b", Voter: true}, {Member: "c", Voter: true}}
	intact := func(applied, last uint64) replicaProgress {
		return replicaProgress{Applied: applied, Last: last, Members: voters}
	}
	gone := func(applied, last uint64) replicaProgress {
		return replicaProgress{Applied: applied, Last: last, Members: voters, DirectoryGone: true}
	}
	restarted := replicaProgress{Last: 9, Start: 9, Members: voters}
	type replicas = map[string]replicaProgress
	for _, c := range []struct {
		name, want string
		replicas   replicas
	}{
		{"a quorum is intact", "", replicas{"a": gone(9, 9), "b": intact(8, 9), "c": intact(8, 9)}},
		{"no replica responds", "", nil},
		{"the survivor led", "c", replicas{"a": gone(7, 9), "b": gone(7, 8), "c": intact(8, 9)}},
		{"the survivor lags", "b", replicas{"a": gone(7, 9), "b": gone(8, 9), "c": intact(2, 2)}},
		{"a silent voter cannot commit alone", "c", replicas{"a": gone(2, 3), "c": intact(9, 9)}},
		{"a silent voter may have led", "rejected", replicas{"a": gone(2, 3), "c": intact(8, 9)}},
		{"a quorum is silent", "rejected", replicas{"a": gone(2, 2)}},
		{"a restarted voter may have led", "rejected", replicas{"a": gone(8, 9), "b": gone(8, 8), "c": restarted}},
		{"a restarted voter has nothing more", "a", replicas{"a": gone(9, 10), "b": gone(8, 10), "c": restarted}},
	} {
		got, err := chooseLastCopy(0, c.replicas)
		if err != nil {
			got = "rejected"
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}
