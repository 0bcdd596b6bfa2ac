package txn

import (
	"bytes"
	"errors"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/refusal"
)

func level12OfEach() [][]byte {
	return [][]byte{AppendLevel(nil, LevelTags), AppendForget(nil, Forget{Count: 1, Sagas: 300})}
}

func level13OfEach() [][]byte {
	return [][]byte{
		AppendLevel(nil, LevelRefusalCodes), AppendAbort(nil, AbortCmd{Detail: refusal.Detail{Code: "sold_out"}}),
		AppendPutMember(nil, &Member{ID: "n1@1", Name: "n1", Zone: "a"}), bankAt("a", withTraits("z1")),
	}
}

func level14OfEach() [][]byte {
	return [][]byte{
		AppendLevel(nil, LevelRefusalPositions), AppendAbort(nil, AbortCmd{Detail: refusal.Detail{Code: "sold_out", Position: 2}}),
		AppendCompared(nil, &Compared{Aborted: true, Unknown: true}),
	}
}

func TestTailEncodingIsPinned(t *testing.T) {
	for _, c := range []struct {
		forget Forget
		want   []byte
		level  uint32
	}{
		{Forget{Count: 3, EndedBeforeMs: 4}, []byte{7, 3, 4}, 0},
		{Forget{Count: 3, EndedBeforeMs: 4, Sagas: 5}, []byte{0x87, 2, 3, 4, 1, 1, 1, 5}, 12},
	} {
		if got := AppendForget(nil, c.forget); !bytes.Equal(got, c.want) || CommandLevel(got) != c.level {
			t.Errorf("%+v = %v of level %d, want %v of level %d", c.forget, got, CommandLevel(got), c.want, c.level)
		}
	}
}

func TestReplicaHaltsBeforeARecordWithABadTail(t *testing.T) {
	forget := func(fields ...field) []byte { return appendTail(AppendForget(nil, Forget{}), 0, fields) }
	sagas := field{tagForgetSagas, []byte{1}}
	for want, c := range map[string]struct {
		level   uint32
		command []byte
	}{
		"level 12 in a log of level 11":        {LevelRestored, forget(sagas)},
		"tag 9999, written by a newer version": {Level, forget(sagas, field{tag: 9999})},
		"tag 1 in a record of kind 28":         {Level, appendTail(AppendVerify(nil), 0, tail{sagas})},
		"kind 255, written by a newer version": {Level, appendTail([]byte{127}, 0, tail{sagas})},
		"tags out of order":                    {Level, forget(sagas, sagas)},
		"empty tail":                           {Level, []byte{0x87, 2, 0, 0, 0}},
		"bytes after a field's value":          {Level, forget(field{tagForgetSagas, []byte{1, 1}})},
		"bad integer":                          {Level, forget(field{tag: tagForgetSagas})},
	} {
		s := withEntry(t, New(0, 1), AppendLevel(nil, c.level))
		var effects []Effect
		err := s.Apply(2, 1, entryOf(c.command), &effects)
		if !errors.Is(err, ErrFormat) || !strings.Contains(err.Error(), want) || len(effects) > 0 {
			t.Errorf("got %v and %d effects, want %q and none", err, len(effects), want)
		}
	}
}

// Any record can get a field, also inside a wrapper, without a change to the code that reads its body.
func TestEveryRecordCanHaveATail(t *testing.T) {
	const added = tag(9999)
	t.Cleanup(func() { delete(tags, added) })
	plain := withEntry(t, New(0, 1), AppendLevel(nil, Level))
	tailed := withEntry(t, New(0, 1), AppendLevel(nil, Level))
	for _, command := range slices.Concat(level11OfEach(), oneOfEach(), actionsOfEach(), ownedOfEach(), level8OfEach(), level10OfEach()) {
		r := &reader{b: command}
		k, _ := r.unwrap(r.kind())
		spec := tags[tagForgetSagas]
		spec.record = kindNames[k]
		tags[added] = spec
		extended := appendTail(slices.Clone(command), len(command)-len(r.b)-1, tail{{added, []byte("new")}})

		next := AppendLead(nil, Lead{})
		if withEntry(t, tailed, extended, next).Hash() != withEntry(t, plain, command, next).Hash() {
			t.Fatalf("%s is applied differently with a tail", spec.record)
		}
		sameServices := slices.Equal(CommandServices(extended), CommandServices(command))
		sameUndos := slices.Equal(CommandUndoServices(extended), CommandUndoServices(command))
		if !sameServices || !sameUndos || !slices.Equal(CommandOutboxUse(extended), CommandOutboxUse(command)) {
			t.Errorf("%s is inspected differently with a tail", spec.record)
		}
		if got := CommandLevel(extended); got != LevelTags {
			t.Errorf("%s with a tail needs level %d, want %d", spec.record, got, LevelTags)
		}
		older := withEntry(t, New(0, 1), AppendLevel(nil, LevelRestored))
		if err := older.Apply(2, 1, entryOf(extended), new([]Effect)); !errors.Is(err, ErrFormat) {
			t.Errorf("%s with a tail below its level: %v, want ErrFormat", spec.record, err)
		}
	}
}

// A record that decodes keeps its fields when it is encoded again, and passes none on to the next record.
func FuzzTail(f *testing.F) {
	f.Add(AppendForget(nil, Forget{Sagas: 1})[1:])
	f.Add(AppendForget(nil, Forget{Count: math.MaxUint32, EndedBeforeMs: epochMs, Sagas: math.MaxUint32})[1:])
	next := func(r *reader) Forget {
		r.kind()
		defer r.endRecord()
		return r.forget()
	}
	f.Fuzz(func(t *testing.T, rest []byte) {
		r := &reader{b: append([]byte{byte(kindForget) | tailBit}, rest...)}
		c := next(r)
		if errors.Is(r.err, ErrFormat) {
			return
		}
		r = &reader{b: AppendForget(AppendForget(AppendForget(nil, c), Forget{}), c)}
		got := []Forget{next(r), next(r), next(r)}
		if want := []Forget{c, {}, c}; !slices.Equal(got, want) || r.err != nil || len(r.b) > 0 {
			t.Fatalf("decoded %+v (%v, %d bytes left), want %+v", got, r.err, len(r.b), want)
		}
	})
}
