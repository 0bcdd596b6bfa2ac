package txn

import (
	"errors"
	"strconv"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/reason"
)

func ownedOfEach() [][]byte {
	transfer := AppendAudit(nil, &Audit{Action: AuditTransfer, Subject: "shard 0", Detail: "after term 1", By: "ops"})
	return [][]byte{
		AppendLevel(nil, LevelOwners),
		AppendBegin(AppendOwned(nil, "shop"), beginOf(testID(90), []string{"z=9"})),
		AppendOpen(AppendOwned(nil, "shop"), &Open{ID: testID(91), TimeoutMs: 1000, IdleMs: 500}),
		AppendOpen(AppendOwned(nil, "mall"), &Open{ID: testID(91), TimeoutMs: 1000, IdleMs: 500}),
		AppendAbort(nil, AbortCmd{ID: testID(91), Reason: reason.ClientRollback, Audit: &Audit{Action: AuditRollback, Subject: testID(91).String(), By: "ops", Reason: "why"}}),
		transfer, transfer,
	}
}

func ownedState(t testing.TB) *State { return withEntry(t, busyState(t), ownedOfEach()...) }

func TestOwnersAndTrailAreInBackups(t *testing.T) {
	s := ownedState(t)
	s = restoredFrom(t, []*State{s}, RestoreOptions{Cluster: s.cluster, Incarnation: 3})[0]
	for _, want := range []string{"t90 by shop preparing", "t91 by shop aborted", `audit 1 rollback t91 by ops "why"`, "audit 2 transfer", "audit 3 restore"} {
		if !strings.Contains(short(s.String()), want) {
			t.Errorf("no %q in\n%s", want, short(s.String()))
		}
	}
}

func TestRegistrationsDoNotEvictOtherAuditEntries(t *testing.T) {
	var commands [][]byte
	for i := range 4 * MaxAudited { // each registration is sent twice
		commands = append(commands, AppendPutService(AppendAudited(nil, &Audit{Action: AuditRegister, Subject: "y"}), &Service{Name: "y", PrepareURL: strconv.Itoa(i / 2)}))
	}
	trail := withEntry(t, ownedState(t), commands...).AuditTrail()
	if len(trail) != 2+MaxAudited || trail[0].Action != AuditRollback || trail[2].Number != 3+MaxAudited {
		t.Errorf("%d entries: %+v, %+v", len(trail), trail[0], trail[2])
	}
}

func TestMalformedWrappersHalt(t *testing.T) {
	for name, command := range map[string][]byte{
		"owned twice":  AppendOpen(AppendOwned(AppendOwned(nil, "a"), "b"), &Open{}),
		"owned seal":   AppendSeal(AppendOwned(nil, "a"), testID(1)),
		"long name":    AppendOpen(AppendOwned(nil, strings.Repeat("a", MaxNameBytes+1)), &Open{}),
		"unknown deed": AppendAudit(nil, &Audit{Action: AuditAction(len(auditNames))}),
	} {
		var effects []Effect
		if err := ownedState(t).Apply(100, 1, entryOf(command), &effects); !errors.Is(err, ErrFormat) || len(effects) > 0 {
			t.Errorf("%s: %v, %d effects", name, err, len(effects))
		}
	}
}
