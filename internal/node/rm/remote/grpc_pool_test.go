package remote

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/test/support/proxytest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestGRPCLeavesAFailingServerBehindABalancer(t *testing.T) {
	balancer := proxytest.New(t, serveGRPC(t, returning("", status.Error(codes.Unavailable, "no database"))))
	p := newPayer(t, Config{}, "grpc://"+balancer.Address)
	if r := p.send(payment(rm.Do)); r.GRPCCode != uint32(codes.Unavailable) {
		t.Fatalf("%+v", r)
	}
	balancer.Redirect(serveGRPC(t, paying))
	testkit.Await(t, "a call to the healthy server", func() bool { return p.send(payment(rm.Do)).Kind == rm.Executed })
}

func TestOnlyUninterruptedServerErrorsRetireAConnection(t *testing.T) {
	const bad = codes.Internal
	for name, c := range map[string]struct {
		responses []codes.Code
		interval  time.Duration
		want      bool
	}{
		"a failing server":                 {[]codes.Code{codes.OK, codes.Unknown, codes.Unimplemented, bad}, time.Second / 2, true},
		"a short burst":                    {[]codes.Code{bad, bad, bad, bad, bad}, time.Second / 5, false},
		"too few errors":                   {[]codes.Code{bad, bad}, time.Minute, false},
		"one bad message among good calls": {[]codes.Code{bad, bad, codes.OK, bad, bad, codes.NotFound, bad}, time.Second, false},
		"a rate limit":                     {slices.Repeat([]codes.Code{codes.ResourceExhausted}, 5), time.Second, false},
	} {
		var ch sharedChannel
		got := false
		for i, code := range c.responses {
			ch.recordResponse(code, time.Unix(0, 0).Add(time.Duration(i)*c.interval))
			got = got || ch.serverFails()
		}
		if got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}
