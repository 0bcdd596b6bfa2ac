package lostcommits

import (
	"context"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
)

// unwatchedPace is the time between two probes of all unwatched services together, so that their cost does not grow with
// their number.
const unwatchedPace = 500 * time.Millisecond

// probeUnwatched probes the instances of services that report no run, in turn, until stop is closed.
func (v *Verifier) probeUnwatched(stop <-chan struct{}) {
	var calls sync.WaitGroup
	defer calls.Wait()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	wait := func(d time.Duration) bool {
		select {
		case <-time.After(d):
			return true
		case <-stop:
			return false
		}
	}
	for began := time.Now(); wait(interval - time.Since(began)); {
		began = time.Now()
		for _, service := range v.coordinator.Services() {
			for _, instance := range service.Instances {
				// An instance without a listing gets no calls while it is idle, and may rely on that to scale to zero.
				expectsProbes := instance.Instance != "" && instance.InDoubtURL != ""
				if !expectsProbes || service.Verification.Run != "" || v.coordinator.Service(service.Name) == nil {
					continue
				}
				probe := rm.Probe(instance.Instance, instance.StatusURL != "")
				probe.Service, probe.Generation = service.Name, service.Generation
				calls.Go(func() { _, _ = v.coordinator.Call(ctx, probe) }) // package queue keeps the result
				if !wait(unwatchedPace) {
					return
				}
			}
		}
	}
}
