package txn

import (
	"bytes"
	"errors"
	"slices"
	"testing"
)

// mailer returns the registration of an instance that has only actions, as an SDK sends it.
func mailer(instance string) *Service {
	return &Service{
		Name: "mail", Instance: instance, Capabilities: Tombstone, Partitions: 1,
		Actions: []ServiceAction{{Name: "send", DoURL: "http://" + instance + "/send"}},
	}
}

// preparingMailer returns the registration of an instance that also prepares.
func preparingMailer(instance string, capabilities Capability) *Service {
	v := mailer(instance)
	v.PrepareURL, v.CommitURL, v.Capabilities = "http://"+instance+"/prepare", "http://"+instance+"/commit", capabilities
	return v
}

func omittingPartitions(v *Service) *Service {
	v.KeepsPartitions = true
	return v
}

func putOf(v *Service) []byte { return AppendPutService(nil, v) }

const sdkCapabilities = OnePhase | ReadOnly | ListInDoubt | Tombstone

func level18OfEach() [][]byte {
	return [][]byte{
		AppendLevel(nil, LevelFirstOperation), putOf(mailer("old")), putOf(omittingPartitions(preparingMailer("new", sdkCapabilities))),
	}
}

func instanceNames(v *Service) (names []string) {
	for _, instance := range v.EachInstance() {
		names = append(names, instance.Instance)
	}
	return names
}

func TestFirstOperationAndItsRollbackKeepTheGeneration(t *testing.T) {
	for _, shards := range []uint32{1, 3} {
		s := withEntry(t, New(0, shards), AppendLevel(nil, LevelFirstOperation), putOf(mailer("a")))
		generation := s.Service("mail").Generation
		for _, step := range []struct {
			name      string
			command   []byte
			instances []string
		}{
			{"the new version starts", putOf(preparingMailer("b", sdkCapabilities)), []string{"a", "b"}},
			{"the old version restarts", putOf(mailer("a")), []string{"a", "b"}},
			{"the old version stops", AppendRemoveInstance(nil, "mail", "a"), []string{"b"}},
			{"the rollback starts", putOf(mailer("c")), []string{"b", "c"}},
			{"the last instance that prepares rolls back", putOf(mailer("b")), []string{"b", "c"}},
			{"the new version returns", putOf(preparingMailer("d", sdkCapabilities)), []string{"b", "c", "d"}},
		} {
			withEntry(t, s, step.command)
			v := s.Service("mail")
			if v.Generation != generation || v.Capabilities != sdkCapabilities || !slices.Equal(instanceNames(v), step.instances) {
				t.Fatalf("%d shards, %s:\n%s", shards, step.name, s)
			}
			if restored, err := Restore(0, shards, snapshotOf(s)); err != nil || !bytes.Equal(snapshotOf(restored), snapshotOf(s)) {
				t.Fatalf("%d shards, %s: restored differently: %v", shards, step.name, err)
			}
		}
	}
}

func TestInstanceWithOnlyActionsKeepsRequireKeysBesideOneThatPrepares(t *testing.T) {
	strict := preparingMailer("b", sdkCapabilities)
	strict.RequireKeys = true
	s := withEntry(t, New(0, 3), AppendLevel(nil, LevelFirstOperation), putOf(mailer("a")), putOf(strict), putOf(mailer("c")))
	if !s.Service("mail").RequireKeys {
		t.Error("the old version has reset require_keys")
	}
	if withEntry(t, s, AppendRemoveInstance(nil, "mail", "b"), putOf(mailer("d"))).Service("mail").RequireKeys {
		t.Error("require_keys cannot be reset after the rollback")
	}
}

func TestWhichCapabilitiesNeedANewGeneration(t *testing.T) {
	wide, narrow := preparingMailer("a", sdkCapabilities), preparingMailer("a", Tombstone)
	for _, c := range []struct {
		name     string
		earlier  []*Service
		put      *Service
		accepted bool
	}{
		{"the first operation lists its branches instead", []*Service{mailer("a")}, preparingMailer("b", ListInDoubt), true},
		{"more, beside an instance that lacks them", []*Service{mailer("c"), narrow}, preparingMailer("b", sdkCapabilities), false},
		{"fewer, beside an instance that has them", []*Service{wide}, preparingMailer("b", Tombstone), false},
		{"no one_phase after a rollback", []*Service{wide, mailer("a")}, preparingMailer("b", sdkCapabilities&^OnePhase), false},
		{"no read_only after a rollback", []*Service{wide, mailer("a")}, preparingMailer("b", sdkCapabilities&^ReadOnly), false},
		{"no listing after a rollback", []*Service{wide, mailer("a")}, preparingMailer("b", sdkCapabilities&^ListInDoubt), true},
	} {
		s := withEntry(t, New(0, 3), AppendLevel(nil, LevelFirstOperation))
		for _, v := range c.earlier {
			withEntry(t, s, putOf(v))
		}
		before := snapshotOfService(s)
		withEntry(t, s, putOf(c.put))
		v := s.Service("mail")
		accepted := v.FindInstance("b") != nil && v.Capabilities == c.put.Capabilities
		if accepted != c.accepted || !accepted && !bytes.Equal(snapshotOfService(s), before) {
			t.Errorf("%s: accepted = %t:\n%s", c.name, accepted, s)
		}
	}
}

func snapshotOfService(s *State) []byte { return AppendServiceState(nil, s.Service("mail")) }

// A cluster stays at the previous level while one of its nodes runs 0.12.0.
func TestFirstOperationNeedsANewGenerationBelowItsLevel(t *testing.T) {
	const level = LevelFirstOperation - 1
	old, next := mailer("old"), preparingMailer("new", sdkCapabilities)
	for _, pair := range [][2]*Service{{old, next}, {next, old}} {
		first, second := pair[0], pair[1]
		for shards, want := range map[uint32]*Service{1: second, 3: first} { // one idle shard evicts, and several reject
			s := withEntry(t, New(0, shards), AppendLevel(nil, level), putOf(first))
			if offered := s.Service("mail").OfferedWith(second, level); offered.PrepareURL != second.PrepareURL {
				t.Errorf("with %s, the service would offer %q", second.Instance, offered.PrepareURL)
			}
			v := withEntry(t, s, putOf(second)).Service("mail")
			if v.Capabilities != want.Capabilities || !slices.Equal(instanceNames(v), []string{want.Instance}) {
				t.Errorf("%d shards, %s after %s:\n%s", shards, second.Instance, first.Instance, s)
			}
		}
	}
}

func TestOmittedPartitionsAreKept(t *testing.T) {
	partitioned := mailer("a")
	partitioned.Partitions = 3
	s := withEntry(t, New(0, 1), AppendLevel(nil, LevelFirstOperation))
	for _, step := range []struct {
		put       *Service
		want      uint32
		instances int
	}{
		{omittingPartitions(mailer("a")), 1, 1},
		{partitioned, 3, 1},
		{omittingPartitions(mailer("b")), 3, 2},
		{mailer("b"), 1, 1},
	} {
		v := withEntry(t, s, putOf(step.put)).Service("mail")
		if v.Partitions != step.want || len(v.Instances) != step.instances || v.KeepsPartitions {
			t.Fatalf("%d partitions, want %d:\n%s", v.Partitions, step.want, s)
		}
	}
}

func TestRegistrationThatKeepsTheSettingsIsARenewal(t *testing.T) {
	partitioned := mailer("a")
	partitioned.Partitions = 3
	s := withEntry(t, New(0, 3), AppendLevel(nil, LevelFirstOperation), putOf(partitioned),
		putOf(omittingPartitions(preparingMailer("b", sdkCapabilities))), putOf(omittingPartitions(mailer("c"))))
	v := s.Service("mail")
	for _, put := range []*Service{mailer("a"), preparingMailer("b", sdkCapabilities), mailer("c")} {
		if v.Renews(put, LevelFirstOperation) {
			t.Errorf("%s renews with an explicit 1", put.Instance)
		}
		if put = omittingPartitions(put); !v.Renews(put, LevelFirstOperation) || v.Renews(put, LevelFirstOperation-1) {
			t.Errorf("%s must renew from level %d on", put.Instance, LevelFirstOperation)
		}
	}
}

func TestOmittedPartitionsNeedTheirLevel(t *testing.T) {
	s := withEntry(t, New(0, 1), AppendLevel(nil, LevelFirstOperation-1))
	var effects []Effect
	if err := s.Apply(s.Applied()+1, 1, entryOf(putOf(omittingPartitions(mailer("a")))), &effects); !errors.Is(err, ErrFormat) {
		t.Errorf("Apply = %v, want ErrFormat", err)
	}
}
