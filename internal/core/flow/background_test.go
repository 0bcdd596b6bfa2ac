package flow

import "testing"

func floodOf(groups ...Group) (w WaitingCalls) {
	for _, g := range groups {
		g.Calls = flooded.New
		w = w.Plus(WaitingCalls{New: g.Calls, Groups: []Group{g}})
	}
	return w
}

func TestThreeTimesTheTimeoutIsBackgroundWorkDespiteRounding(t *testing.T) {
	for ms := int64(100); ms < 100_000; ms += 7 {
		cutoff := floodOf(timedGroup(Timed, ms)).cutoff()
		if !cutoff.isBackground(timedGroup(Timed, 3*ms)) || cutoff.isBackground(timedGroup(Timed, 28*ms/10)) {
			t.Fatalf("wrong beside a timeout of %d ms", ms)
		}
	}
}

func TestSharesOfFloodedNodes(t *testing.T) {
	users, job := floodOf(timedGroup(Timed, 10_000)), floodOf(timedGroup(Timed, 30_000))
	deliveries, retries := floodOf(Group{Kind: Delivery}), floodOf(Group{Kind: Deferrable})
	for name, c := range map[string]struct {
		nodes   []WaitingCalls
		percent []int
	}{
		"background work":        {[]WaitingCalls{job, users, retries}, []int{10, 80, 10}},
		"similar timeouts":       {[]WaitingCalls{users, floodOf(timedGroup(Timed, 25_000))}, []int{50, 50}},
		"a flood and users":      {[]WaitingCalls{floodOf(timedGroup(Flooding, 3000)), users}, []int{50, 50}},
		"a flood and a long job": {[]WaitingCalls{floodOf(timedGroup(Flooding, 3000)), floodOf(timedGroup(Timed, 60_000))}, []int{80, 20}},
		"deliveries":             {[]WaitingCalls{users, deliveries}, []int{50, 50}},
		"validations":            {[]WaitingCalls{deliveries, floodOf(timedGroup(Validation, 10_000))}, []int{20, 80}},
		"only retries":           {[]WaitingCalls{retries, retries}, []int{50, 50}},
		"a node of version 0.11": {[]WaitingCalls{flooded, users, job}, []int{40, 40, 20}},
	} {
		l := newLending(20, c.nodes...)
		l.run(20)
		l.keepsTheInterval(t)
		for i, n := range l.nodes {
			if got := len(n.startsUs) / 4; got < c.percent[i]-3 || got > c.percent[i]+3 { // of 400 calls
				t.Errorf("%s: node %d gets %d%% of the rate", name, i, got)
			}
		}
	}
}

// A lender of version 0.11 marks no turn for background work.
func TestNodeDividesTheTurnsOfAnOlderLender(t *testing.T) {
	var p Pacer
	p.SetRate(1)
	waiting, background := floodOf(timedGroup(Timed, 10_000), Group{Kind: Deferrable}), 0
	for i := range int64(20) {
		p.Receive(i*second, Loan{TurnsUs: []int64{0}, Others: []int{5}})
		offer := p.Offers(waiting)[2] // after those to undos and begun work
		p.UseTurn(&Call{Priority: ForNew}, offer)
		if offer.Background {
			background++
		}
	}
	if background != 4 {
		t.Errorf("background work gets %d of 20 turns", background)
	}
	if wait := p.Forecast(19*second, WaitingCalls{}, nil).Wait(10_000); wait.WaitUs != wait.IntervalUs-aheadUs {
		t.Errorf("the other node's turn is not counted: %+v", wait)
	}
}
