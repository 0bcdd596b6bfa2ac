package txn

import (
	"reflect"
	"strings"
	"testing"
)

func TestMovesNameOnlyHosts(t *testing.T) {
	old := &Service{
		PrepareURL: "http://a:1/prepare", CommitURL: "http://a:1/commit",
		Actions: []ServiceAction{{Name: "mail", DoURL: "https://user:secret@mail?key=secret"}},
	}
	for want, put := range map[string]*Service{
		"":                                {PrepareURL: "http://a:1/v2/prepare", RollbackURL: "http://b:2/rollback"},
		"from http://a:1 to http://b:2":   {PrepareURL: "http://b:2/prepare", CommitURL: "http://b:2/commit"},
		"from https://mail to grpc://new": {Actions: []ServiceAction{{Name: "mail", DoURL: "grpc://new/secret"}, {Name: "sms", DoURL: "http://sms"}}},
	} {
		if got := strings.Join(old.Moves(put), "; "); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// The URLs are found by reflection, so that a new one cannot be forgotten.
func TestMovesCompareEveryURL(t *testing.T) {
	at := func(host string, field reflect.StructField, ofAction bool) *Service {
		v := &Service{Actions: []ServiceAction{{Name: "mail"}}}
		target := reflect.ValueOf(v)
		if ofAction {
			target = reflect.ValueOf(&v.Actions[0])
		}
		target.Elem().FieldByIndex(field.Index).SetString(host)
		return v
	}
	for ofAction, of := range map[bool]reflect.Type{false: reflect.TypeFor[Service](), true: reflect.TypeFor[ServiceAction]()} {
		for _, field := range reflect.VisibleFields(of) {
			if strings.HasSuffix(field.Name, "URL") && len(at("http://a", field, ofAction).Moves(at("http://b", field, ofAction))) != 1 {
				t.Errorf("a move of %s is not reported", field.Name)
			}
		}
	}
}
