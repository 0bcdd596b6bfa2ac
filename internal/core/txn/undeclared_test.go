package txn

import "testing"

// An agent runs an operation during a pending change only if no retired declaration is empty.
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
	if s.restartVersions(); !undeclared(s) {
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
