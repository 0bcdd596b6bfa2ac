package txn

import (
	"bytes"
	"errors"
	"reflect"
	"testing"
)

func requiringOutcome(v *Service) { v.RequireOutcome = true }

func describingBodies(v *Service) {
	a := &v.Actions[0]
	a.DoneBodies, a.RefusedBodies, a.UndoneBodies = []string{`{"code":0}`}, []string{`{"code":1}`, `{"code":2}`}, []string{`{"code":3}`}
}

func level15OfEach() [][]byte {
	return [][]byte{AppendLevel(nil, LevelResponseRules), bankAt("a", requiringOutcome), bankAt("b", describingBodies)}
}

func TestResponseRulesBelongToAnInstanceAndSurviveASnapshot(t *testing.T) {
	s := withEntry(t, New(0, 1), AppendLevel(nil, LevelResponseRules), bankAt("", func(*Service) {}))
	generation := s.Service("bank").Generation
	s = withEntry(t, s, level15OfEach()...)
	restored, err := Restore(0, 1, snapshotOf(s))
	if err != nil || !bytes.Equal(snapshotOf(restored), snapshotOf(s)) {
		t.Fatalf("restored differently: %v", err)
	}
	v := restored.Service("bank")
	if v.Generation != generation || v.RequireOutcome {
		t.Errorf("named instances have changed the service's own entry: %+v", v)
	}
	for name, register := range map[string]func(*Service){"": func(*Service) {}, "a": requiringOutcome, "b": describingBodies} {
		got, want := v.FindInstance(name), &Service{Actions: make([]ServiceAction, 1)}
		register(want)
		if got.RequireOutcome != want.RequireOutcome || !reflect.DeepEqual(got.Actions[0].bodies(), want.Actions[0].bodies()) {
			t.Errorf("instance %q: %+v", name, got)
		}
	}
}

func TestResponseRulesNeedTheirLevel(t *testing.T) {
	for _, rule := range []func(*Service){requiringOutcome, describingBodies} {
		s := withEntry(t, New(0, 1), AppendLevel(nil, LevelResponseRules-1))
		if err := s.Apply(2, 1, entryOf(bankAt("a", rule)), new([]Effect)); !errors.Is(err, ErrFormat) {
			t.Errorf("got %v", err)
		}
	}
}
