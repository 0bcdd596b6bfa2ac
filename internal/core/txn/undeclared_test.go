package txn

import "testing"

// An empty element of Service.Retired shows that transactions without declared operations may still be open. Agents
// rely on this marker: while a change of declarations is pending, they run an operation only if the marker is absent.
func TestUndeclaredTransactionsStayVisibleUntilSettled(t *testing.T) {
	declaring := func(text string) []byte { return bankAt("a", func(v *Service) { v.Operations = []byte(text) }) }
	undeclared := func(s *State) bool { return hasDeclaration(s.Service("bank").Retired, nil) }
	settle := func(s *State) []byte {
		return AppendSettleVersion(nil, "bank", s.Service("bank").Generation, s.Service("bank").Version)
	}

	s := withEntry(t, New(0, 1), AppendLevel(nil, LevelUndeclared), declaring(""), declaring("first"), declaring("second"))
	if !undeclared(s) {
		t.Errorf("two changes after no declarations, retired = %q, want an empty one", s.Service("bank").Retired)
	}
	if withEntry(t, s, settle(s), declaring("third")); undeclared(s) {
		t.Errorf("after settling, retired = %q, want no empty one", s.Service("bank").Retired)
	}
	if s.restartVersions(UsedVersions{{Service: "bank", Version: 99}: {}}); !undeclared(s) {
		t.Error("after a restore, nothing shows that other shards may know later declarations")
	}

	s = withEntry(t, New(0, 1), AppendLevel(nil, LevelUndeclared-1), declaring(""), declaring("first"))
	if undeclared(s) {
		t.Error("an earlier level retires an empty declaration, which its other replicas do not")
	}
	if withEntry(t, s, AppendLevel(nil, LevelUndeclared)); !undeclared(s) {
		t.Error("a change that was pending during the upgrade has no empty declaration")
	}
}

// The registry of a backup is at version 2, and has dropped version 1. Another shard has an open transaction.
func TestRestoreRetiresOnlyDeclarationsThatTheRegistryLacks(t *testing.T) {
	declaring := func(text string) []byte { return bankAt("a", func(v *Service) { v.Operations = []byte(text) }) }
	for name, c := range map[string]struct {
		generation, version, fenced uint64
		unknown                     bool
	}{
		"the same version":          {1, 2, 2, false},
		"a version that is dropped": {1, 1, 2, true},
		"a later version":           {1, 3, 3, true},
		"possibly in a later step":  {1, 2, 3, true},
		"a later registration":      {2, 2, 2, true},
	} {
		registry := withEntry(t, New(0, 1), AppendLevel(nil, LevelUndeclared), declaring("first"), declaring("second"))
		withEntry(t, registry, AppendSettleVersion(nil, "bank", 1, 2))
		begin := beginOf(testID(1), []string{"bank"})
		begin.Branches[0].Generation, begin.Branches[0].Version = c.generation, c.version
		other := withEntry(t, New(0, 1), AppendLevel(nil, LevelUndeclared), declaring("first"))
		other.ensureServiceEntry("bank", c.generation)
		if withEntry(t, other, AppendBegin(nil, begin), AppendFence(nil, "bank", c.generation, c.fenced)); other.Live() != 1 {
			t.Fatalf("%s: the transaction has not begun", name)
		}
		registry.restartVersions(other.usedVersions())
		if v := registry.Service("bank"); hasDeclaration(v.Retired, nil) != c.unknown || v.Settled() {
			t.Errorf("%s: retired = %q, settled = %t", name, v.Retired, v.Settled())
		}
	}
}
