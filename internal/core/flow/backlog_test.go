package flow

import "testing"

const (
	ms        = 1000
	second    = 1000 * ms
	timeoutUs = 10 * second
)

var ordinary = Work{TimeoutUs: timeoutUs}

// queue is a backlog whose entries are served in order.
type queue struct {
	*Backlog
	nowUs  int64
	places []Place
}

func newLine(entries int) *queue {
	l := &queue{Backlog: NewBacklog(1), nowUs: 1}
	l.enter(entries)
	return l
}

func (l *queue) enter(n int) {
	for range n {
		l.places = append(l.places, l.Enter(l.nowUs))
	}
}

// serve serves n transactions, one every gapUs. Each transaction commits, having also spent elsewhereUs outside this queue.
func (l *queue) serve(n int, gapUs, elsewhereUs int64) {
	for range n {
		l.nowUs += gapUs
		p := &l.places[0]
		usedUs := l.nowUs - p.EnteredUs() + elsewhereUs
		var w Waits
		w.Add(l.nowUs, p)
		p.Served(l.nowUs, gapUs)
		w.Decided(usedUs, timeoutUs, Committed)
		l.places = l.places[1:]
	}
}

func (l *queue) rejects(w Work) bool { return l.Judge(l.nowUs, w).Rejects() }

func TestQueueRejectsOnlyAfterSeveralTransactionsWereLate(t *testing.T) {
	l := newLine(1000)
	l.serve(70, 100*ms, 0)
	if l.rejects(ordinary) {
		t.Error("rejected, although all have finished within 70% of their timeouts")
	}
	if l.serve(2, 100*ms, 0); l.rejects(ordinary) {
		t.Error("rejected after two late transactions")
	}
	if l.serve(1, 100*ms, 0); !l.rejects(ordinary) {
		t.Error("accepted after three")
	}
}

func TestQueueThatIsLateButInTimeRejectsNothing(t *testing.T) {
	l := newLine(90)
	for range 300 {
		l.serve(1, 100*ms, 0)
		if l.rejects(ordinary) {
			t.Fatal("rejected work that would wait for 9 s of its 10")
		}
		l.enter(1)
	}
}

func TestTimeSpentElsewhereCountsAgainstAQueue(t *testing.T) {
	l := newLine(130)
	if l.serve(50, 100*ms, 4*second); !l.rejects(ordinary) {
		t.Error("accepted work that would wait for 8 s, and needs 4 s more")
	}
}

func TestQueueIsNotBlamedForTimeSpentElsewhere(t *testing.T) {
	l := newLine(40)
	if l.serve(10, 100*ms, 9*second); l.rejects(ordinary) {
		t.Error("rejected, although the late transactions spent a tenth of their time here")
	}
}

func TestImpatientClientsDoNotShortenTheQueueForOthers(t *testing.T) {
	l := newLine(300)
	l.serve(80, 100*ms, 0)
	if !l.rejects(ordinary) || l.rejects(Work{TimeoutUs: 60 * second}) {
		t.Error("a wait of 22 s must be too long for a timeout of 10 s, and not for one of 60 s")
	}
}

func TestOverloadedQueueStaysShortUntilRejectionsEnd(t *testing.T) {
	l := newLine(300)
	l.serve(80, 100*ms, 0)
	for len(l.places) > 20 {
		if !l.rejects(ordinary) {
			t.Fatalf("accepted work behind %d entries", len(l.places))
		}
		l.serve(1, 100*ms, 0)
	}
	l.nowUs += overloadLastsUs
	if l.rejects(ordinary) {
		t.Error("a wait of 2 s is still rejected after the overload")
	}
}

func TestLatencyOfAServiceIsNoQueue(t *testing.T) {
	l := newLine(0)
	for range 3 { // alone, a call takes 7 s
		l.enter(1)
		l.serve(1, 7*second, 0)
	}
	for range 80 { // with many concurrent calls, a call takes 8 s
		l.enter(1)
		l.nowUs += 100 * ms
	}
	for range 80 {
		l.places[0].Served(l.nowUs, 8*second)
		l.places = l.places[1:]
		l.enter(1)
		l.nowUs += 100 * ms
	}
	if l.Moving() {
		t.Error("the rate of arrivals is taken for the service's capacity")
	}
}

// A new leader's first calls may all fail, and the queue of a slow service is never short again.
func TestLatencyAfterAnOutageIsNoQueue(t *testing.T) {
	l := newLine(shortBacklog + 80)
	for i := range shortBacklog {
		l.places[i].Leave()
	}
	l.places = l.places[shortBacklog:]
	l.nowUs += 8 * second
	for range 80 {
		l.places[0].Served(l.nowUs, 8*second)
		l.places = l.places[1:]
		l.nowUs += 20 * ms
	}
	if l.Moving() {
		t.Error("the service's latency is taken for a queue")
	}
}

func TestPaceRisesWhileTheQueueStaysShort(t *testing.T) {
	l := newLine(300)
	l.serve(80, 100*ms, 0)
	l.Judge(l.nowUs, ordinary)
	for i := range l.places { // the service has become so fast that nothing queues
		l.places[i].Leave()
	}
	accepted := 0
	for range 10_000 {
		l.nowUs += ms
		if !l.rejects(ordinary) {
			l.Accepted(l.nowUs, ordinary)
			accepted++
		}
	}
	if accepted < 1000 || accepted > 2000 {
		t.Errorf("%d were accepted in 10 s, at a pace that began at 20 a second", accepted)
	}
}

func TestPaceLetsAnEmptyQueueFill(t *testing.T) {
	l := newLine(300)
	l.serve(80, 100*ms, 0)
	l.Judge(l.nowUs, ordinary)
	for i := range l.places {
		l.places[i].Leave()
	}
	for n := range 1000 {
		l.nowUs += ms
		if l.rejects(ordinary) {
			t.Fatalf("request %d is rejected, although all before it were served at once", n)
		}
		l.Accepted(l.nowUs, ordinary)
		p := l.Enter(l.nowUs)
		p.Leave()
	}
}

func TestPauseIsNotTakenForALowRate(t *testing.T) {
	l := newLine(120)
	l.serve(20, 50*ms, 0)
	l.serve(1, 7*second, 0)
	l.serve(6, 50*ms, 0)
	if l.rejects(ordinary) {
		t.Error("rejected work that would wait for 5 s")
	}
}

func TestRateIsMeasuredOverSeveralAppends(t *testing.T) {
	l := newLine(5000)
	for range 80 { // a log serves its records in batches
		l.serve(1, 100*ms, 0)
		l.serve(9, 0, 0)
	}
	if got := l.costUs(); got < 9*ms || got > 11*ms {
		t.Errorf("an entry takes %d us, want 10 ms", got)
	}
}

func TestRateFollowsTheService(t *testing.T) {
	l := newLine(5000)
	l.serve(100, 100*ms, 0)
	l.serve(200, 10*ms, 0)
	if got := l.costUs(); got != 10*ms {
		t.Errorf("2 s after the service has become faster, an entry takes %d us, want 10 ms", got)
	}
}

func TestWaitersThatGetAKeyTogetherAreOneEntry(t *testing.T) {
	b := NewBacklog(1)
	places := []Place{b.Enter(1), b.Join(1, "C"), b.Join(1, "C"), b.Join(1, "S"), b.Join(1, "S"), b.Enter(1), b.Join(1, "S")}
	for i, want := range []int{5, 4, 4, 3, 3, 2, 1} {
		if b.Len() != want {
			t.Errorf("after %d waiters have left, there are %d entries, want %d", i, b.Len(), want)
		}
		places[i].Served(2, 0)
	}
	if b.Join(3, "S"); b.Len() != 1 {
		t.Errorf("a waiter at an empty queue makes %d entries", b.Len())
	}
}

func TestUserThatHasStoppedFloodingBecomesSmall(t *testing.T) {
	var r recentRequests
	former, current := User{Owner: "import"}, User{Owner: "sale"}
	for range 10_000 {
		r.add(former, true)
	}
	for range 2000 {
		r.add(current, true)
	}
	if !r.isSmall(former) || r.isSmall(current) {
		t.Errorf("requests: %v", r.byUser)
	}
}

func TestOnlyCallersThatGiveUpAtTheFrontAreLate(t *testing.T) {
	l := newLine(100)
	l.serve(20, 100*ms, 0)
	if !l.places[0].Exhausted(l.nowUs) || l.places[40].Exhausted(l.nowUs) {
		t.Error("the first waiter must count, and one that leaves from the middle must not")
	}
	l.serve(80, 100*ms, 0)
	if l.enter(1); l.places[0].Exhausted(l.nowUs + 100*ms) {
		t.Error("a caller counts that has not waited for any other")
	}
}

func TestOnlyAQueueThatCannotFinishIsSetAside(t *testing.T) {
	for entries, want := range map[int]bool{200: false, 300: true} {
		l := &queue{Backlog: NewCallBacklog(), nowUs: 1}
		l.enter(entries)
		l.serve(80, 100*ms, 0)
		if !l.rejects(ordinary) {
			t.Fatalf("%d entries: nothing is rejected", entries)
		}
		if accepts := !l.rejects(ordinary); accepts != want {
			t.Errorf("%d entries: new work is accepted: %v", entries, accepts)
		}
	}
}
