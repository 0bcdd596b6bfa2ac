package cluster

import (
	"bytes"
	"reflect"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/test/support/wiretest"
)

// Fill sets every field, so this test fails if a new field of shard.Message has no encoding.
func TestMessageRoundTrip(t *testing.T) {
	for _, want := range []shard.Message{wiretest.Fill[shard.Message](), {Kind: shard.MessageDrain}} {
		encoded := appendMessage(nil, &want)
		encoded = appendText(appendNumber(encoded, 100, 1), 101, "from a later version")
		encoded = protowire.AppendFixed32(protowire.AppendTag(encoded, 102, protowire.Fixed32Type), 1)
		got, err := parseMessage(encoded)
		clear(encoded)
		if err != nil || !reflect.DeepEqual(*got, want) {
			t.Errorf("got %+v, want %+v: %v", got, want, err)
		}
	}
}

func TestInvalidMessagesAreRejected(t *testing.T) {
	valid := func() []byte { return appendMessage(nil, &shard.Message{Kind: shard.MessageLockRequest}) }
	for name, encoded := range map[string][]byte{
		"empty":           nil,
		"truncated":       valid()[:len(valid())-1],
		"oversized shard": appendNumber(valid(), fieldTo, 1<<32),
		"short id":        appendText(valid(), fieldID, "id"),
		"not a UUIDv7":    appendText(valid(), fieldBehind, "0000000000000000"),
		"empty lock":      protowire.AppendBytes(protowire.AppendTag(valid(), fieldNeed, protowire.BytesType), nil),
	} {
		if m, err := parseMessage(encoded); err == nil {
			t.Errorf("%s: parsed as %+v", name, m)
		}
	}
}

func FuzzMessage(f *testing.F) {
	f.Add(appendMessage(nil, new(wiretest.Fill[shard.Message]())))
	f.Fuzz(func(t *testing.T, input []byte) {
		m, err := parseMessage(input)
		if err != nil {
			return
		}
		encoded := appendMessage(nil, m)
		if again, err := parseMessage(encoded); err != nil || !reflect.DeepEqual(again, m) || !bytes.Equal(appendMessage(nil, again), encoded) {
			t.Fatalf("%+v became %+v: %v", m, again, err)
		}
	})
}
