package driver

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/assent-tx/assent/internal/core/dispatch"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

func TestServiceThatRespondsToOtherCallsIsNotDown(t *testing.T) {
	at := func(second int) time.Time { return time.Unix(1000+int64(second), 0) }
	// silent is a shard whose calls got no response between two times.
	silent := func(heard, from, to int, intermittent time.Duration) wire.ShardServiceStatus {
		return wire.ShardServiceStatus{Failed: at(to), Health: wire.ServiceHealth{
			Failures: 2, FailingSince: at(from), Heard: at(heard), Cause: failure.NoResponse, Recent: wire.RecentCalls{Intermittent: intermittent},
		}}
	}
	served := func(heard int, intermittent time.Duration) wire.ShardServiceStatus {
		return wire.ShardServiceStatus{Health: wire.ServiceHealth{Responded: at(heard), Heard: at(heard), Recent: wire.RecentCalls{Intermittent: intermittent}}}
	}
	for name, c := range map[string]struct {
		parts []wire.ShardServiceStatus
		down  bool
	}{
		"it has just stopped":                        {[]wire.ShardServiceStatus{silent(9, 10, 11, 0), served(10, 0)}, true},
		"it returned errors, and then stopped":       {[]wire.ShardServiceStatus{silent(10, 0, 11, 0), served(-5, 0)}, true},
		"it finished a call while it stopped":        {[]wire.ShardServiceStatus{silent(9, 10, 14, 0), served(11, 0)}, true},
		"prepares crash, and rollbacks succeed":      {[]wire.ShardServiceStatus{silent(3, 20, 23, 3*time.Second)}, false},
		"another shard has seen that":                {[]wire.ShardServiceStatus{silent(0, 20, 23, 0), served(3, 3*time.Second)}, false},
		"another shard's action works":               {[]wire.ShardServiceStatus{silent(0, 1, 21, 0), served(20, 0)}, false},
		"one action is dead, and one returns errors": {[]wire.ShardServiceStatus{silent(20, 0, 21, 20*time.Second)}, false},
		"it was intermittent, and then stopped":      {[]wire.ShardServiceStatus{silent(0, 1, 31, time.Hour)}, true},
	} {
		var s wire.Service
		if mergeHealth(&s, c.parts); (s.Health.Cause == failure.NoResponse) != c.down || s.Health.Failures != 2 {
			t.Errorf("%s: health = %+v, want down = %t", name, s.Health, c.down)
		}
	}
}

// failingInstances is an rm.Caller that only knows why instances are failing.
type failingInstances struct {
	rm.Caller
	byName map[string]wire.InstanceHealth
}

func (f failingInstances) Failures(string) map[string]wire.InstanceHealth { return f.byName }

func TestServiceIsUnreachableOnlyIfNoInstanceCanTakeAnyCall(t *testing.T) {
	refused := rm.Result{Cause: failure.Silent, Undelivered: true}
	for name, c := range map[string]struct {
		result rm.Result
		other  failure.Cause // of the second instance's latest call
		want   bool
	}{
		"both refuse connections":       {refused, failure.Silent, true},
		"both have lost their database": {rm.Outage("it is down"), failure.Unavailable, true},
		"the other one works":           {rm.Outage("it is down"), "", false},
		"the other one is slow":         {refused, failure.Slow, false},
		"the call may have crashed it":  {rm.Result{Cause: failure.Silent}, failure.Silent, false},
		"the call was never sent":       {rm.Result{Cause: failure.Unsent, Undelivered: true}, failure.Silent, false},
	} {
		d := &Driver{caller: failingInstances{byName: map[string]wire.InstanceHealth{"1": {LastCause: c.result.Cause}, "2": {LastCause: c.other}}}}
		if got := d.isUnreachable("bank", &rm.Endpoint{Instances: []rm.Instance{{Name: "1"}, {Name: "2"}}}, &c.result); got != c.want {
			t.Errorf("%s: unreachable = %t", name, got)
		}
	}
}

// statusResponder is an rm.Caller whose service gives the same response to every call.
type statusResponder struct {
	rm.Caller
	result rm.Result
}

func (s statusResponder) Call(_ *rm.Call, _ rm.Endpoint, done func(rm.Result)) { done(s.result) }

func TestUnavailableServiceIsUnreachableOnlyIfItsStatusFailsToo(t *testing.T) {
	down := rm.Outage("it is down")
	for name, c := range map[string]struct {
		statusURL string
		status    rm.Result
		want      bool
	}{
		"its database is down":          {"http://bank/status", down, true},
		"one payload needs a dead host": {"http://bank/status", rm.Result{Kind: rm.Known}, false},
		"it has no status":              {"", down, false},
	} {
		bubble.Test(t, func(t *testing.T) {
			d := &Driver{caller: statusResponder{result: c.status}, cfg: Config{Shards: 1}}
			call, endpoint := &rm.Call{Request: dispatch.Request{Service: "bank"}}, &rm.Endpoint{StatusURL: c.statusURL}
			if d.showsOutage(call, endpoint, &down) {
				t.Errorf("%s: the first failure counts without a check", name)
			}
			synctest.Wait()
			if got := d.showsOutage(call, endpoint, &down); got != c.want {
				t.Errorf("%s: unreachable = %t", name, got)
			}
		})
	}
}
