package shard

import (
	"maps"
	"slices"
)

// A suspect service may fail for only some of its customers, and the clients of the others may give up long before their
// submissions' timeout. So a few submissions do not wait: those whose keys are quiet, which means that no recent test has
// taken them. Each keeps its full timeout. A key that is in demand is thus taken only once, because every submission that
// waits with that key extends its rest. See TestImpatientCustomersAreServedBesideAFailedOne.

const (
	// maxQuietTests is how many such submissions may be within their timeout, in all shards. It bounds their prepared
	// branches at the healthy services.
	maxQuietTests = 32
	// A key is in demand for demandTimeouts times the timeout of a submission that waits with it. With a longer time, no
	// key of a small set would ever be quiet. See TestImpatientCustomersAreServedFromASmallCatalog.
	demandTimeouts = 2
)

// quietTests has the submissions that have begun without a wait, to test a suspect service.
type quietTests struct {
	deadlinesUs []int64
	resting     map[string]int64 // until when each of their keys is not quiet
}

// admits reports whether a submission may begin at once.
func (q *quietTests) admits(w *newWork, nowUs int64, shards uint32) bool {
	q.deadlinesUs = slices.DeleteFunc(q.deadlinesUs, func(deadlineUs int64) bool { return deadlineUs <= nowUs })
	inDemand := func(key string) bool { return key == "" || nowUs < q.resting[key] } // see exclusiveKeys
	if len(q.deadlinesUs) >= max(maxQuietTests/int(shards), 1) || slices.ContainsFunc(w.exclusiveKeys(), inDemand) {
		return false
	}
	maps.DeleteFunc(q.resting, func(_ string, untilUs int64) bool { return untilUs <= nowUs }) // order does not matter: each is independent
	return len(q.resting) <= maxRestingKeys
}

func (q *quietTests) start(w *newWork, nowUs int64) {
	q.deadlinesUs = append(q.deadlinesUs, nowUs+w.timeoutUs())
	if q.resting == nil {
		q.resting = map[string]int64{}
	}
	for _, key := range w.exclusiveKeys() {
		q.resting[key] = nowUs + keyRest*w.timeoutUs()
	}
}

// noteDemand extends the rest of those keys of a waiting submission that a test has taken.
func (q *quietTests) noteDemand(w *newWork, nowUs int64) {
	for _, key := range w.exclusiveKeys() {
		if untilUs, taken := q.resting[key]; taken {
			q.resting[key] = max(untilUs, nowUs+demandTimeouts*w.timeoutUs())
		}
	}
}

func (w *newWork) timeoutUs() int64 { return int64(w.timeoutMs()) * 1000 }
