package shard

import "testing"

func TestNewLeaderRepeatsLostMessages(t *testing.T) {
	d := newSteady(t, 3)
	d.submit(d.id(1, 0, 3), exclusiveAt(1, "s/k"), "s")
	d.submit(d.id(2, 0, 3), exclusiveAt(2, "s/l"), "s")
	for home := uint32(1); home <= 2; home++ {
		key := "s/" + string(rune('a'+home))
		d.step(&Message{Kind: MessageLockRequest, From: home, ID: d.id(3, home, 3), Request: 1, Whole: true, Needs: exclusiveAt(0, key)[0].Needs})
	}
	clear(d.said)
	d.keep, d.messages = true, nil
	d.step(&NewLeader{Shard: 3})
	d.step(&NewLeader{Shard: 1})
	if len(d.messages) != 2 || d.said[MessageLockRequest] != 1 || d.said[MessageGranted] != 1 || d.messages[0].To != 1 || d.messages[1].To != 1 {
		t.Errorf("got %+v, want one lock request and one grant for shard 1", d.messages)
	}
}
