package cluster

import (
	"hash/maphash"
	"slices"
)

// A status has several lists with an element for each member, and goes to every member. Sending all of it in every round
// would make a node's traffic grow with the square of the cluster's size. But only the progress of the replicas changes
// often. So each message has a digest of the rest of the sender's status, and names the digest that the sender has from
// the receiver. A member that has the current digest gets a brief message, whose size does not depend on the members.
//
//	n1 --- status, digest 7 ----------> n2
//	n1 <-- ..., has 7 ----------------- n2
//	n1 --- digest 7, progress --------> n2
//
// The receiver rebuilds exactly the status that a full message would have carried, and any change is sent in full at once.
// A receiver that has lost the status in a restart ignores a brief message. The receiver's own messages name no digest
// then, so it gets the full status in the response to its first request, and in the sender's next round.
//
// Version 0.16.0 names no digest, so it gets full messages. After a rollback to that version, one brief message may
// still arrive. Version 0.16.0 ignores it too, because a brief message has no Member.

// digestSeed can differ between processes, because a receiver only compares digests and never computes one.
var digestSeed = maphash.MakeSeed()

// digestedStatus is this node's status, ready to be sent. It is not modified.
type digestedStatus struct {
	status   status
	digest   uint64     // of status without its progress; never 0
	progress []progress // of status.Shards
}

func withDigest(s status) *digestedStatus {
	d := &digestedStatus{status: s}
	s.Shards = slices.Clone(s.Shards)
	for i := range s.Shards {
		d.progress = append(d.progress, s.Shards[i].progress)
		s.Shards[i].progress = progress{}
	}
	d.digest = max(maphash.Bytes(digestSeed, encode(s)), 1)
	return d
}

// encodeFor returns the message for one peer. peerHas is the digest that the peer has from this node, and held is the
// digest that this node has from the peer.
func (d *digestedStatus) encodeFor(peerHas, held uint64) []byte {
	if peerHas == d.digest {
		return encode(briefStatus{Digest: d.digest, Has: held, Progress: d.progress})
	}
	return encode(statusMessage{d.status, briefStatus{Digest: d.digest, Has: held}})
}

func (m *statusMessage) isBrief() bool { return m.Member == "" }

// isFrom reports whether the message can describe the member at the other end of the connection.
func (m *statusMessage) isFrom(member string) bool { return m.isBrief() || m.Member == member }

// expand returns the status that the message carries or stands for. last is the sender's previous status, and digest is
// the digest of last. ok is false if the message is brief, and stands for another status than last.
func (m *statusMessage) expand(last *status, digest uint64) (s status, ok bool) {
	if !m.isBrief() {
		return m.status, true
	}
	if digest == 0 || m.Digest != digest || len(m.Progress) != len(last.Shards) {
		return status{}, false
	}
	s = *last
	s.Shards = slices.Clone(s.Shards) // readers of last use its slices without a lock
	for i := range s.Shards {
		s.Shards[i].progress = m.Progress[i]
	}
	return s, true
}
