package txn

import "testing"

func TestZoneOfAMemberIsLoggedAndSurvivesASnapshot(t *testing.T) {
	put := AppendPutMember(AppendAudited(nil, &Audit{Action: AuditDrain, Subject: "n1@1"}), &Member{ID: "n1@1", Name: "n1", Zone: "eu-1a"})
	if got := CommandLevel(put); got != LevelZones {
		t.Errorf("the record needs level %d", got)
	}
	s := withEntry(t, New(0, 1), AppendLevel(nil, LevelZones), put)
	restored, err := Restore(0, 1, snapshotOf(s))
	if err != nil {
		t.Fatal(err)
	}
	if m := restored.Member("n1@1"); m == nil || m.Zone != "eu-1a" {
		t.Errorf("the restored member is %+v", m)
	}
}
