package txn

import "testing"

func bankAt(instance string, change func(*Service)) []byte {
	v := &Service{Name: "bank", Instance: instance, CommitURL: "http://" + instance + "/commit", Capabilities: Tombstone}
	v.Actions = []ServiceAction{{Name: "book", DoURL: "http://" + instance + "/do", UndoURL: "http://" + instance + "/undo"}}
	change(v)
	return AppendPutService(nil, v)
}

// If an instance without the one_phase capability stayed registered, it would only prepare on a one-phase call, while
// the coordinator would report a commit.
func TestNewCapabilitiesReplaceTheOtherInstances(t *testing.T) {
	s := withEntry(t, New(0, 1), AppendLevel(nil, LevelInstances), bankAt("a", func(*Service) {}), bankAt("b", func(v *Service) { v.Capabilities |= OnePhase }))
	if v := s.Service("bank"); v.Capabilities&OnePhase == 0 || v.FindInstance("a") != nil || v.FindInstance("b") == nil {
		t.Errorf("registered as:\n%s", s)
	}
}

// An undo may be sent before its action has responded only if every instance refuses an action that arrives after its
// undo.
func TestTombstoneNeedsEveryInstance(t *testing.T) {
	tombstone := func(v *Service) { v.Actions[0].Tombstone = true }
	s := withEntry(t, New(0, 1), AppendLevel(nil, LevelInstances), bankAt("a", tombstone), bankAt("b", func(*Service) {}), bankAt("c", tombstone))
	if s.Service("bank").Action("book").Tombstone {
		t.Error("the action has a tombstone, but instance b keeps none")
	}
	if withEntry(t, s, AppendRemoveInstance(nil, "bank", "b")); !s.Service("bank").Action("book").Tombstone {
		t.Error("the action has no tombstone, but every instance keeps one")
	}
}
