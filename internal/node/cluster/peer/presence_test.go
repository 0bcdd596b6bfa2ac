package peer

import (
	"testing"

	"github.com/assent-tx/assent/internal/test/support/porttest"
)

func serving(t *testing.T, b *book, member, cluster string) *Port {
	p := port(t, b, member, cluster, nil)
	p.Serve()
	return p
}

func TestOnlyTheSameMemberInAnotherProcessIsATwin(t *testing.T) {
	b := &book{at: map[string][]string{}}
	at := func(member, cluster string) string { return serving(t, b, member, cluster).Addr().String() }
	starting := serving(t, b, "n1@1", "") // a node names no cluster until its log is open
	for _, c := range []struct {
		name, address string
		twin          bool
	}{
		{"the original", at("n1@1", "c"), true},
		{"the original while it starts", at("n1@1", ""), true},
		{"the node itself", starting.Addr().String(), false},
		{"another member", at("n2@2", "c"), false},
		{"a replacement with the same name", at("n1@2", "c"), false},
		{"the same id in another cluster", at("n1@1", "other"), false},
		{"a closed port", porttest.Address(t), false},
	} {
		if got := starting.HasTwinAt(t.Context(), c.address, "c"); got != c.twin {
			t.Errorf("%s: twin = %v", c.name, got)
		}
	}
}

func TestSeekersWantTheSameNameWithAnotherDirectory(t *testing.T) {
	for wanted, seeks := range map[string]bool{"n1@old": true, "n1": true, "n1@new": false, "n10@old": false, "n3@3": false} {
		b := &book{at: map[string][]string{}}
		empty, member := serving(t, b, "n1@new", ""), serving(t, b, "n2@2", "c")
		b.set(wanted, empty.Addr().String())
		_, _ = member.Call(t.Context(), wanted, "echo", nil) // only the handshake matters
		seeker := ""
		select {
		case seeker = <-empty.Seekers():
		default:
		}
		if (seeker == "n2@2") != seeks {
			t.Errorf("after a call to %s, the seeker is %q", wanted, seeker)
		}
	}
}
