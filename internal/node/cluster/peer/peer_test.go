package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/assent-tx/assent/internal/test/support/porttest"
)

//tiers:race
func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// book maps members to their addresses.
type book struct {
	mu sync.Mutex
	at map[string][]string
}

func (b *book) set(member string, addresses ...string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.at[member] = addresses
}

func (b *book) get(member string) []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.at[member]
}

func port(t *testing.T, b *book, member, cluster string, config *tls.Config) *Port {
	t.Helper()
	l := porttest.Listen(t)
	p := New(l, Config{Self: member, Cluster: func() string { return cluster }, Addresses: b.get, TLS: config})
	p.Handle(map[string]Handler{
		"echo": func(_ context.Context, from Caller, body []byte) ([]byte, error) {
			who := from.Member
			if from.Foreign {
				who += " (stranger)"
			}
			return append([]byte(who+": "), body...), nil
		},
		"wait": func(ctx context.Context, _ Caller, _ []byte) ([]byte, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		},
		"fail": func(context.Context, Caller, []byte) ([]byte, error) { return nil, errors.New("broken") },
		"on": func(ctx context.Context, from Caller, body []byte) ([]byte, error) {
			return p.Call(ctx, from.Member, string(body), nil)
		},
	})
	b.set(member, l.Addr().String())
	t.Cleanup(p.Close)
	return p
}

func TestCallsReachMembersAcrossRestarts(t *testing.T) {
	b := &book{at: map[string][]string{}}
	one, two := port(t, b, "n1@1", "c", nil), port(t, b, "n2@2", "c", nil)
	one.Serve()
	two.Serve()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	for range 3 {
		if got, err := one.Call(ctx, "n2@2", "echo", []byte("hi")); err != nil || string(got) != "n1@1: hi" {
			t.Fatal(string(got), err)
		}
	}
	if _, err := one.Call(ctx, "n2@2", "fail", nil); !errors.Is(err, ErrUnreachable) || !strings.Contains(err.Error(), "broken") {
		t.Error(err)
	}
	if _, err := one.Call(ctx, "n3@3", "echo", nil); !errors.Is(err, ErrUnreachable) {
		t.Error(err)
	}
	if _, err := one.Call(ctx, "n2@2", "other", nil); !errors.Is(err, ErrUnreachable) || !errors.Is(err, ErrUnknownCall) {
		t.Error(err)
	}
	if _, err := one.Call(ctx, "n2@2", "on", []byte("other")); !errors.Is(err, ErrUnreachable) || !errors.Is(err, ErrUnknownCall) {
		t.Error("forwarded call:", err)
	}
	if _, err := one.Call(ctx, "n2@2", "on", []byte("fail")); !errors.Is(err, ErrUnreachable) || errors.Is(err, ErrUnknownCall) {
		t.Error("forwarded call:", err)
	}
	big := make([]byte, 8<<20)
	if got, err := one.Call(ctx, "n2@2", "echo", big); err != nil || len(got) != len(big)+6 {
		t.Error(len(got), err)
	}
	// A caller times out, and a member restarts at another address.
	short, end := context.WithTimeout(ctx, 20*time.Millisecond)
	if _, err := one.Call(short, "n2@2", "wait", nil); !errors.Is(err, ErrUnreachable) {
		t.Error(err)
	}
	end()
	two.Close()
	if _, err := one.Call(ctx, "n2@2", "echo", nil); !errors.Is(err, ErrUnreachable) {
		t.Error(err)
	}
	port(t, b, "n2@2", "c", nil).Serve()
	for {
		if _, err := one.Call(ctx, "n2@2", "echo", nil); err == nil {
			break
		} else if ctx.Err() != nil {
			t.Fatal("the member is unreachable at its new address: ", err)
		}
	}
}

func TestHandshakeChecksClusterAndMemberIdentity(t *testing.T) {
	b := &book{at: map[string][]string{}}
	member, other, fresh := port(t, b, "n1@1", "c", nil), port(t, b, "x1@1", "d", nil), port(t, b, "n9@9", "", nil)
	for _, p := range []*Port{member, other, fresh} {
		p.Serve()
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	at := b.get("n1@1")[0]
	if got, err := fresh.CallAddress(ctx, at, "echo", []byte("join")); err != nil || string(got) != "n9@9 (stranger): join" {
		t.Error(string(got), err)
	}
	if _, err := other.CallAddress(ctx, at, "echo", nil); !errors.Is(err, ErrUnreachable) || !strings.Contains(err.Error(), "cluster") {
		t.Error(err)
	}
	b.set("n2@2", at) // a different member listens there
	if _, err := member.Call(ctx, "n2@2", "echo", nil); err == nil || !strings.Contains(err.Error(), "this is member n1@1") {
		t.Error(err)
	}
	member.Listener(0)
	if _, err := fresh.Dial("n1@1", 0, time.Second); !errors.Is(err, ErrRefused) {
		t.Error(err)
	}
}

// A node is first called before it has a cluster. Once it joins, it recognizes those callers
// as members.
func TestCallersAreRecognizedAfterJoining(t *testing.T) {
	b := &book{at: map[string][]string{}}
	var mu sync.Mutex
	cluster := ""
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	young := New(l, Config{Self: "n2@2", Addresses: b.get, Cluster: func() string {
		mu.Lock()
		defer mu.Unlock()
		return cluster
	}})
	young.Handle(map[string]Handler{"known": func(_ context.Context, from Caller, _ []byte) ([]byte, error) {
		if from.Foreign {
			return []byte("no"), nil
		}
		return []byte("yes"), nil
	}})
	b.set("n2@2", l.Addr().String())
	t.Cleanup(young.Close)
	young.Serve()
	one := port(t, b, "n1@1", "c", nil)
	one.Serve()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	for _, want := range []string{"no", "yes"} {
		if got, err := one.Call(ctx, "n2@2", "known", nil); err != nil || string(got) != want {
			t.Error(string(got), err, want)
		}
		mu.Lock()
		cluster = "c"
		mu.Unlock()
	}
}

func TestShardConnectionsWorkUntilThePortCloses(t *testing.T) {
	b := &book{at: map[string][]string{}}
	one, two := port(t, b, "n1@1", "c", nil), port(t, b, "n2@2", "c", nil)
	l := two.Listener(7)
	one.Serve()
	two.Serve()
	if _, err := one.Dial("n2@2", 8, time.Second); !errors.Is(err, ErrRefused) {
		t.Error(err)
	}
	c, err := one.Dial("n2@2", 7, time.Second)
	if err != nil {
		t.Fatal(err)
	}
	there, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Write([]byte("log")); err != nil {
		t.Fatal(err)
	}
	var got [3]byte
	if _, err := io.ReadFull(there, got[:]); err != nil || string(got[:]) != "log" {
		t.Error(got, err)
	}
	two.Close()
	if _, err := c.Read(got[:]); err == nil {
		t.Error("a closed port's connection is open")
	}
	if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Error(err)
	}
}

// A connection that uses another protocol is closed and does not block other connections.
func TestForeignProtocolIsRejected(t *testing.T) {
	b := &book{at: map[string][]string{}}
	one := port(t, b, "n1@1", "c", nil)
	one.Serve()
	for _, text := range []string{"GET / HTTP/1.1\r\nHost: x\r\n\r\n", magic + "\xff\xff\xff\xff", magic + "\x00\x00\x00\x02{]", magic + "\x00\x00\x00\x02{}"} {
		c, err := net.Dial("tcp", one.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := c.Write([]byte(text)); err != nil {
			t.Fatal(err)
		}
		if _, err := io.ReadAll(c); err != nil && !strings.Contains(err.Error(), "reset") {
			t.Error(err)
		}
		_ = c.Close()
	}
}

func TestTLSAcceptsOnlyTrustedCertificates(t *testing.T) {
	b := &book{at: map[string][]string{}}
	pool, issue := authority(t)
	_, forge := authority(t)
	config := func(c tls.Certificate) *tls.Config {
		return &tls.Config{Certificates: []tls.Certificate{c}, RootCAs: pool, ClientCAs: pool, ClientAuth: tls.RequireAndVerifyClientCert, MinVersion: tls.VersionTLS13}
	}
	one, two := port(t, b, "n1@1", "c", config(issue("n1"))), port(t, b, "n2@2", "c", config(issue("n2")))
	bad, plain := port(t, b, "n3@3", "c", config(forge("n3"))), port(t, b, "n4@4", "c", nil)
	for _, p := range []*Port{one, two, bad, plain} {
		p.Serve()
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	if got, err := one.Call(ctx, "n2@2", "echo", []byte("hi")); err != nil || string(got) != "n1@1: hi" {
		t.Error(string(got), err)
	}
	for _, p := range []*Port{bad, plain} {
		if _, err := p.Call(ctx, "n1@1", "echo", nil); !errors.Is(err, ErrUnreachable) {
			t.Error(err)
		}
	}
	if _, err := one.Call(ctx, "n3@3", "echo", nil); !errors.Is(err, ErrUnreachable) {
		t.Error("a certificate from another CA was accepted: ", err)
	}
}
