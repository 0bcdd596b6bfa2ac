package declare

import (
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

func TestLongCommutingListLocksItsParentExclusively(t *testing.T) {
	s, err := Compile(wire.Declarations{Operations: map[string]wire.Declaration{
		"take": {Params: map[string]string{"ids": "integer[]"}, Locks: []wire.DeclaredLock{{Key: "item/{ids}", Mode: wire.Commute}}},
	}})
	if err != nil {
		t.Fatal(err)
	}
	for more, want := range map[int]wire.DeclaredLock{0: {Key: "item/1", Mode: wire.Commute}, maxKeysOfList: {Key: "item"}} {
		got, err := (&Rules{Current: []*Set{s}}).Derive("", []byte(`{"op":"take","ids":[1`+strings.Repeat(",2", more)+`]}`))
		if err != nil || !slices.Equal(got.Locks, []wire.DeclaredLock{want}) {
			t.Errorf("%d elements: locks = %v, %v; want %v", more+1, got.Locks, err, want)
		}
	}
}
