package backup

import (
	"bytes"
	"errors"
	"io"
	"reflect"
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
)

func TestSalvagedBackupKeepsItsTailsInFormat2(t *testing.T) {
	h := header(1)
	h.Survivors = []string{"n3"}
	want := []txn.LogEntry{{Index: 7, Term: 1 << 32, Data: []byte("first")}, {Index: 9, Term: 1 << 33, Data: make([]byte, 2*chunkBytes)}}
	var b bytes.Buffer
	w, err := NewWriter(&b, h)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(w.Part(0, func(func([]byte) error) error { return nil }), w.Tail(want), w.Close()); err != nil {
		t.Fatal(err)
	}

	r, err := NewReader(&b)
	if err != nil || r.Header().Format != 2 || !r.Header().Salvaged() {
		t.Fatalf("reader %+v, %v; want format 2, which older versions reject", r, err)
	}
	if _, err := r.Next(); err != nil {
		t.Fatal(err)
	}
	part, err := r.Next()
	if err != nil {
		t.Fatal(err)
	}
	if got, err := part.Tail(); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("read %d entries that differ from those written, or %v", len(got), err)
	}
	if _, err := r.Next(); !errors.Is(err, io.EOF) {
		t.Errorf("after the last tail: %v", err)
	}
}

func FuzzDecodeTail(f *testing.F) {
	f.Add([]byte{7, 1, 2, 'a', 'b'})
	f.Add([]byte{7, 1, 3, 'a', 'b'})
	f.Add([]byte{7, 0x80})
	f.Fuzz(func(t *testing.T, b []byte) {
		if _, err := decodeTail(b); err != nil && !errors.Is(err, ErrDamaged) {
			t.Errorf("error %v does not wrap ErrDamaged", err)
		}
	})
}
