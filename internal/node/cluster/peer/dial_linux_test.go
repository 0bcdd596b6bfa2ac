package peer

// These tests need loopback addresses other than 127.0.0.1, which only Linux has by default.

import (
	"context"
	"errors"
	"net"
	"testing"
	"time"
)

// If one host name resolves to all nodes, each can be reached through it, and no node connects
// to itself.
func TestEachNodeIsReachableThroughASharedHostName(t *testing.T) {
	b := &book{at: map[string][]string{}}
	hosts := []string{"127.0.0.1", "127.0.0.2", "127.0.0.3"}
	members := []string{"n1@1", "n2@2", "n3@3"}
	number := "0"
	var ports []*Port
	for i, host := range hosts {
		l, err := net.Listen("tcp", net.JoinHostPort(host, number))
		if err != nil {
			t.Fatal(err)
		}
		p := New(l, Config{
			Self: members[i], Cluster: func() string { return "c" }, Addresses: b.get,
			Lookup: func(context.Context, string) ([]string, error) { return hosts, nil },
		})
		t.Cleanup(p.Close)
		p.Handle(map[string]Handler{"who": func(context.Context, Caller, []byte) ([]byte, error) { return []byte(members[i]), nil }})
		p.Serve()
		ports = append(ports, p)
		_, number, _ = net.SplitHostPort(l.Addr().String())
	}
	all := net.JoinHostPort("nodes.test", number)
	for _, m := range members {
		b.set(m, all)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	for i, p := range ports {
		for _, m := range members {
			if m == members[i] {
				continue
			}
			if got, err := p.Call(ctx, m, "who", nil); err != nil || string(got) != m {
				t.Errorf("%s calling %s: %s, %v", members[i], m, got, err)
			}
		}
		if got, err := p.CallAddress(ctx, all, "who", nil); err != nil || string(got) == members[i] {
			t.Errorf("%s calling any node: %s, %v", members[i], got, err)
		}
		if _, err := p.CallAddress(ctx, p.Addr().String(), "who", nil); !errors.Is(err, ErrSelf) {
			t.Errorf("%s calling itself: %v, want ErrSelf", members[i], err)
		}
	}
}
