package reach

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/node/rm/remote"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Obstacles uses no network, so none of these addresses is contacted.
func TestFlagsAreAnObstacleOnlyIfTheyRuleOutEveryInstance(t *testing.T) {
	calls := remote.New(remote.Config{AllowedNetworks: []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")}})
	defer calls.Close()
	access := NewAccess(calls, func(url string) bool { return url == "http://127.0.0.3" })
	for hosts, want := range map[string]int{
		"127.0.0.1": 0, "127.0.0.2 127.0.0.1": 0, "127.0.0.3": 0, "localhost": 0, "127.0.0.2 127.0.0.4": wire.MaxObstacleServices,
	} {
		e := &rm.Endpoint{}
		for host := range strings.FieldsSeq(hosts) {
			e.Instances = append(e.Instances, rm.Instance{Name: host, Endpoint: rm.Endpoint{CommitURL: "http://" + host}})
		}
		got := 0
		for _, o := range access.Obstacles(func(yield func(string, *rm.Endpoint) bool) {
			for i := 0; i < 10_000 && yield(fmt.Sprint(i), e); {
				i++
			}
		}) {
			got += len(o.Services)
		}
		if got != want {
			t.Errorf("with instances at %s, %d services are named, want %d", hosts, got, want)
		}
	}
}
