package txn

import (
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
