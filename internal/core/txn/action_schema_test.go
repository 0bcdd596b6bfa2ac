package txn

import (
	"bytes"
	"errors"
	"testing"
)

func withSchema(v *Service) { v.Actions[0].Descriptors, v.Actions[0].UndoRequest = "\x0a\xff", "{}" }

func schemaOfEach() [][]byte { return [][]byte{AppendLevel(nil, LevelGRPC), bankAt("", withSchema)} }

func TestSchemasSurviveASnapshot(t *testing.T) {
	s := New(0, 1)
	for _, commands := range [][][]byte{schemaOfEach(), {bankAt("a", func(*Service) {})}, {onlyRate("bank", 5)}} {
		s = withEntry(t, s, commands...)
		restored, err := Restore(0, 1, snapshotOf(s))
		if err != nil || !bytes.Equal(snapshotOf(restored), snapshotOf(s)) {
			t.Fatalf("restored differently: %v", err)
		}
		for _, v := range []*Service{restored.Service("bank"), restored.Service("bank").FindInstance("")} {
			if a := v.Action("book"); a.Descriptors != "\x0a\xff" || a.UndoRequest != "{}" {
				t.Errorf("the restored action is %+v", a)
			}
		}
	}
}

func TestSchemasNeedTheirLevel(t *testing.T) {
	s := withEntry(t, New(0, 1), AppendLevel(nil, LevelGRPC-1))
	if err := s.Apply(2, 1, entryOf(bankAt("", withSchema)), new([]Effect)); !errors.Is(err, ErrFormat) {
		t.Errorf("got %v, want ErrFormat", err)
	}
}
