package rest

import (
	"bytes"
	"errors"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/reason"
)

// decodeFuzz checks that decoding never panics, that each error has a reason and a message,
// and that accepted input round-trips.
func decodeFuzz[B any](f *testing.F, seeds ...string) {
	for _, s := range seeds {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		var first B
		if err := Decode(data, &first); err != nil {
			var e *reason.Error
			if !errors.As(err, &e) || e.Message == "" || e.Hint == "" {
				t.Fatalf("rejected without a reason: %v", err)
			}
			if e.Code == reason.Internal {
				t.Fatalf("a bad request caused an internal error: %v", err)
			}
			return
		}
		text, err := Encode(&first)
		if err != nil {
			t.Fatalf("accepted %q, but it cannot be written: %v", data, err)
		}
		var second B
		if err := Decode(text, &second); err != nil {
			t.Fatalf("accepted %q, but not %q: %v", data, text, err)
		}
		again, err := Encode(&second)
		if err != nil || !bytes.Equal(text, again) {
			t.Fatalf("%q became %q, then %q (%v)", data, text, again, err)
		}
	})
}

func FuzzSubmitBody(f *testing.F) {
	decodeFuzz[SubmitBody](f, `{"operations":[{"service":"a","payload":1}]}`, `{"id":"01976f6e-1c2b-7d3e-8f40-123456789abc","timeout":"5s","wait":"none"}`, `{"operations":[{"service":"a","payload":{"x":[1e400,"\u0000"]},"locks":[{"key":"a/b","mode":"shared"}]}]}`)
}

func FuzzPutServiceBody(f *testing.F) {
	decodeFuzz[PutServiceBody](f,
		`{"http":{"prepare":"http://h/p","commit":"http://h/c","rollback":"https://h:8443/r"}}`,
		`{"http":{"prepare":"http://h/p"},"capabilities":["one_phase"],"limits":{"max_in_flight":1,"prepare_timeout":"1s"},"resources":["x"]}`)
}

func FuzzResolveBody(f *testing.F) { decodeFuzz[ResolveBody](f, `{"note":"x"}`, `{"note":null}`) }

func FuzzEmptyBody(f *testing.F) { decodeFuzz[struct{}](f, `{}`, `{"x":1}`, `[]`) }
