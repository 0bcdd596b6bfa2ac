package txn

import "testing"

func TestRestoreAlignsOnlyTheClaimsOfLocalCommits(t *testing.T) {
	id, older, needs := testID(2).At(0, 2), testID(1).At(0, 2), exclusive("a/k", "db/k")
	for name, later := range map[string][]byte{
		"a later request":   AppendClaim(nil, &ClaimCmd{ID: id, AgeMs: 2, Request: 2, Whole: true, Needs: needs}),
		"a partial release": AppendRelease(nil, Release{ID: id, Service: "db"}),
	} {
		for _, local := range []bool{true, false} {
			begin := beginOf(id, []string{"a", "db"})
			begin.Foreign = []LockPart{{Shard: 1, Needs: needs}}
			if local {
				begin.Branches[1].Act = &Action{Name: "check", Kind: Check}
				begin.LocalIdleMs = 1000
			}
			logs := bootedShards(t, 2)
			logs[0].apply(epochMs, AppendBegin(nil, begin))
			logs[1].apply(epochMs, AppendClaim(nil, &ClaimCmd{ID: id, AgeMs: 2, Request: 1, Whole: true, Needs: needs}), later,
				AppendClaim(nil, &ClaimCmd{ID: older, AgeMs: 1, Request: 1, Whole: true, Needs: needs}))

			states := backedUp(t, logs)
			change := Reincarnation{Cluster: [16]byte{7}, Incarnation: 2, LockRequests: states[0].LocalCommitRequests()}
			if err := states[1].Reincarnate(change); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			s, err := Restore(1, 2, snapshotOf(states[1]))
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			claim := s.ForeignClaim(id)
			if responds := claim.Request == 1 && !claim.Releasing; responds != local {
				t.Errorf("%s, decided_by %t: the claim is %+v", name, local, claim)
			}
			if local && !claim.AskedToGiveWay {
				t.Errorf("%s: the claim does not yield to an older one", name)
			}
			if s.ForeignClaim(older).Granted {
				t.Errorf("%s, decided_by %t: the claim has lost its keys", name, local)
			}
		}
	}
}
