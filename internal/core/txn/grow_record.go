package txn

import "fmt"

// This file encodes the record and the snapshot data of a growth. See grow.go for their meaning.

// AppendGrow appends a GROW command. State.CheckGrow says when a replica rejects the record.
func AppendGrow(dst []byte, c Grow) []byte {
	dst = appendPlace(append(dst, byte(kindGrow)), c.Shards, c.Voters)
	return str(str(uv(uv(dst, c.MembersVersion), c.MaxCopyBytes), c.By), truncate(c.Reason))
}

func (r *reader) grow() *Grow {
	place := r.place()
	return &Grow{
		Shards: place.Shard, Voters: place.Voters, MembersVersion: r.uint(), MaxCopyBytes: r.uint(),
		By: r.name(), Reason: string(r.take(r.count(MaxMessageBytes, "bytes of a text"))),
	}
}

// ---- snapshots, version 19 and later

func (s *State) appendGrowth(dst []byte) []byte {
	dst = flag(dst, s.grown)
	if s.grown {
		dst = uv(uv(uv(dst, s.cut.Index), s.cut.Term), s.cut.Inherited)
	}
	return dst
}

func (s *State) restoreGrowth(r *reader) {
	if s.grown = r.bool(); !s.grown {
		return
	}
	s.cut = Cut{Index: r.uint(), Term: r.uint(), Inherited: r.uint()}
	if s.shards < 2 || s.shards > MaxGrownShards {
		r.fail(fmt.Sprintf("a growth to %d shards", s.shards))
	}
}

// RestoreAcrossGrowth is RestoreFrom for shard 0 of a cluster that had one shard, and may have grown since. It rejects the
// snapshot of a cluster that got several shards in another way.
func RestoreAcrossGrowth(source Source) (*State, error) {
	s, err := decodeSnapshot(0, anyShards, source)
	if err != nil {
		return nil, err
	}
	if s.shards != 1 && !s.grown {
		return nil, fmt.Errorf("%w: snapshot of shard 0 of %d read as shard 0 of 1", ErrFormat, s.shards)
	}
	return s.finishLoading()
}
