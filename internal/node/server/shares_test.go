package server

import "testing"

func TestOneIdentityCannotTakeAllRequestsOrConnections(t *testing.T) {
	for _, limits := range []Limits{{MaxRequestsInFlight: 64, MaxConnections: 1000}, {MaxRequestsInFlight: 1000, MaxConnections: 64}} {
		a := &admission{limits: &limits}
		var finishes []func()
		admits := func(w workClass, identity string) bool {
			finish, err := a.reserve(w, arrival{identity: identity, connections: 1})
			if err == nil {
				finishes = append(finishes, finish)
			}
			return err == nil
		}
		for range 100 {
			admits(submission, "batch")
		}
		if len(finishes) < 48 || !admits(submission, "shop") || !admits(step, "batch") {
			t.Errorf("%d requests were admitted, without a submission of the shop or a step of the batch", len(finishes))
		}
		for _, finish := range finishes {
			finish()
		}
		if len(a.shares.byName) > 0 {
			t.Errorf("shares remain: %v", a.shares.byName)
		}
	}
}
