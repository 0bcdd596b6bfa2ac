package txn

import (
	"bytes"
	"errors"
	"math"
	"testing"
)

func declaring(rate float64) func(*Service) {
	return func(v *Service) { v.CallsPerSecond, v.RateChange = rate, SetRate }
}

func onlyRate(service string, rate float64) []byte {
	return AppendPutService(nil, &Service{Name: service, CallsPerSecond: rate, RateChange: SetOnlyRate})
}

func rateOfEach() [][]byte {
	return [][]byte{AppendLevel(nil, LevelDeclaredRate), bankAt("a", declaring(20)), onlyRate("bank", 0.5)}
}

func TestDeclaredRateChangesOnlyWhenARegistrationHasIt(t *testing.T) {
	omitting := func(*Service) {}
	s := withEntry(t, New(0, 1), AppendLevel(nil, LevelDeclaredRate))
	for _, step := range []struct {
		name    string
		command []byte
		want    float64
	}{
		{"the first registration", bankAt("", declaring(0.5)), 0.5},
		{"a restart", bankAt("", omitting), 0.5},
		{"a new instance", bankAt("a", omitting), 0.5},
		{"another instance's rate", bankAt("b", declaring(20)), 20},
		{"that instance's removal", AppendRemoveInstance(nil, "bank", "b"), 20},
		{"only the rate", onlyRate("bank", 7), 7},
		{"a new generation", bankAt("a", func(v *Service) { v.Isolated = true }), 7},
		{"zero", bankAt("a", declaring(0)), 0},
	} {
		s = withEntry(t, s, step.command)
		restored, err := Restore(0, 1, snapshotOf(s))
		if err != nil || !bytes.Equal(snapshotOf(restored), snapshotOf(s)) {
			t.Fatalf("after %s, restored differently: %v", step.name, err)
		}
		if live, loaded := s.Service("bank").CallsPerSecond, restored.Service("bank").CallsPerSecond; live != step.want || loaded != step.want {
			t.Errorf("after %s, the rate is %v, and %v in a snapshot; want %v", step.name, live, loaded, step.want)
		}
	}
}

func TestChangingOnlyTheRateKeepsTheRegistration(t *testing.T) {
	s := withEntry(t, New(0, 1), AppendLevel(nil, LevelDeclaredRate), bankAt("a", requiringOutcome))
	before := AppendServiceState(nil, s.Service("bank"))
	s = withEntry(t, s, onlyRate("bank", 5), onlyRate("typo", 5))
	if !bytes.Equal(AppendServiceState(nil, s.Service("bank")), before) || s.Service("typo") != nil {
		t.Errorf("more than the rate has changed:\n%s", s)
	}
}

func TestRegistrationThatKeepsTheRateIsARenewal(t *testing.T) {
	v := withEntry(t, New(0, 1), rateOfEach()...).Service("bank")
	for _, c := range []struct {
		change RateChange
		rate   float64
		renews bool
	}{{KeepRate, 0, true}, {SetRate, 0.5, true}, {SetRate, 20, false}, {SetRate, 0, false}} {
		put := *v.FindInstance("a")
		put.RateChange, put.CallsPerSecond = c.change, c.rate
		if v.Renews(&put, LevelDeclaredRate) != c.renews {
			t.Errorf("%+v", c)
		}
	}
}

func TestDeclaredRateNeedsItsLevelAndAValidNumber(t *testing.T) {
	for _, c := range []struct {
		level uint32
		rate  float64
	}{{LevelDeclaredRate - 1, 5}, {LevelDeclaredRate, -1}, {LevelDeclaredRate, math.NaN()}} {
		s := withEntry(t, New(0, 1), AppendLevel(nil, c.level))
		if err := s.Apply(2, 1, entryOf(bankAt("a", declaring(c.rate))), new([]Effect)); !errors.Is(err, ErrFormat) {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}
