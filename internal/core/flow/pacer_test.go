package flow

import (
	"fmt"
	"reflect"
	"slices"
	"testing"
)

// borrowingNode is a pacer whose calls start as soon as they have a turn.
type borrowingNode struct {
	Pacer
	waiting  WaitingCalls
	startsUs []int64
}

// lending runs nodes against one lender, in steps of a millisecond. A nil lender is unreachable.
type lending struct {
	rate   float64
	lender *Lender
	nodes  []*borrowingNode
	nowUs  int64
}

func newLending(rate float64, waiting ...WaitingCalls) *lending {
	l := &lending{rate: rate, lender: &Lender{}, nowUs: 1}
	for _, w := range waiting {
		n := &borrowingNode{waiting: w}
		n.SetRate(rate)
		l.nodes = append(l.nodes, n)
	}
	return l
}

func (l *lending) run(seconds float64) {
	for endUs := l.nowUs + int64(seconds*second); l.nowUs < endUs; l.nowUs += 1000 {
		for i, n := range l.nodes {
			for n.waiting.total() > 0 && n.HasTurn(l.nowUs) {
				n.UseTurn(&Call{}, Offer{})
				n.waiting, n.startsUs = n.waiting.after(1, 0), append(n.startsUs, l.nowUs)
			}
			switch request, due := n.NextRequest(l.nowUs, n.waiting); {
			case due && l.lender == nil:
				n.Fail(l.nowUs, Share{Led: 2, Shards: 2 * len(l.nodes), First: i})
			case due:
				n.Receive(l.nowUs, l.lender.Lend(l.nowUs, l.rate, fmt.Sprint(i), request))
			}
		}
	}
}

// starts returns the times of all nodes' calls, in order.
func (l *lending) starts() (all []int64) {
	for _, n := range l.nodes {
		all = append(all, n.startsUs...)
	}
	slices.Sort(all)
	return all
}

func (l *lending) keepsTheInterval(t *testing.T) {
	t.Helper()
	all := l.starts()
	for i := 1; i < len(all); i++ {
		if gapUs := all[i] - all[i-1]; float64(gapUs) < second/l.rate {
			t.Fatalf("at %v a second, the call at %d µs follows the previous one after %d µs", l.rate, all[i], gapUs)
		}
	}
}

var flooded = WaitingCalls{New: 1_000_000}

func TestFloodedNodesShareWhatOthersLeave(t *testing.T) {
	for _, rate := range []float64{0.5, 20, 5000} {
		l := newLending(rate, flooded, WaitingCalls{New: 3}, flooded)
		seconds := max(10, 200/rate)
		l.run(seconds)
		a, light, b := len(l.nodes[0].startsUs), len(l.nodes[1].startsUs), len(l.nodes[2].startsUs)
		if share := float64(a+light+b) / (rate * seconds); share < 0.97 || share > 1 || light != 3 || 10*min(a, b) < 9*max(a, b) {
			t.Errorf("at %v a second, the nodes start %d, %d and %d calls in %v s", rate, a, light, b, seconds)
		}
	}
}

func TestBetterClaimsGetTheTurnsOfAllNodes(t *testing.T) {
	l := newLending(1, flooded, WaitingCalls{Begun: 3}, WaitingCalls{Undos: 3})
	l.run(10)
	l.keepsTheInterval(t)
	// The first node asks first, and gets one turn before the lender knows of the others.
	if fresh, begun, undos := l.nodes[0].startsUs, l.nodes[1].startsUs, l.nodes[2].startsUs; undos[2] > begun[0] || begun[2] > fresh[1] {
		t.Errorf("undos start at %v, begun work at %v, and new work at %v", undos, begun, fresh)
	}
}

func TestCallsStayApartWhileTheLenderChanges(t *testing.T) {
	l := newLending(0.5, flooded, flooded, flooded)
	for _, lender := range []*Lender{{}, {}, nil, {}} { // a transfer, an outage, and its end
		l.lender = lender
		l.run(60.5)
	}
	l.keepsTheInterval(t)
	if n := len(l.starts()); n < 116 { // 242 s have 119 turns
		t.Errorf("%d calls have started", n)
	}
}

func TestCallsWithoutATurnDelayLaterTurnsWithinABound(t *testing.T) {
	for charged, wantSeconds := range map[int]int64{30: 3, 1_000_000: maxDebtUs / second} {
		l := newLending(10, WaitingCalls{New: 1})
		l.nodes[0].Charge(charged)
		l.run(20)
		if got := l.starts(); len(got) != 1 || got[0]/second != wantSeconds {
			t.Errorf("after %d calls, the next starts at %v µs", charged, got)
		}
	}
}

func TestNodeThatCannotUseItsTurnsAsksForNoMore(t *testing.T) {
	var p Pacer
	p.SetRate(100)
	request, _ := p.NextRequest(1, flooded)
	p.Receive(1, new(Lender).Lend(1, 100, "", request))
	if request, _ = p.NextRequest(1+requestIntervalUs, flooded); request.Wants.total() > 0 {
		t.Errorf("it asks for %+v", request.Wants)
	}
}

func TestPacedLaneStartsOnlyTheCallsThatATurnIsOfferedTo(t *testing.T) {
	l := NewLane[*Call](1, &Profile{})
	l.SetSlots(64)
	l.SetPaced(true)
	commit, hanging := &Call{Class: Finishing}, &Call{Class: Hanging, Priority: ForNew}
	for _, c := range []*Call{{Class: Beginning, Priority: ForNew}, {Class: Beginning, Priority: ForNew}, hanging, commit} {
		l.Add(c)
	}
	if c, _ := l.Next(1); c != commit {
		t.Errorf("the commit waits behind %+v", c)
	}
	if c, ok := l.NextFor(1, Offer{Priority: ForBegun}); ok || !reflect.DeepEqual(l.Wants(), WaitingCalls{New: 3}) {
		t.Errorf("%+v starts, and the lane wants %+v", c, l.Wants())
	}
	l.NextFor(1, Offer{Priority: ForNew})
	if c, _ := l.NextFor(1, Offer{Priority: ForNew}); c != hanging {
		t.Errorf("a message that has timed out waits behind %+v", c)
	}
}
