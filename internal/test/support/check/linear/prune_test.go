//go:build deep

package linear

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
)

// crowd returns 40 copies of a request, which all overlap from time 50 to time 100. In the request, # stands for the
// copy's number and @ for its interval.
func crowd(request string) (text string) {
	for i := range 40 {
		text += "; " + strings.NewReplacer("#", fmt.Sprint(i), "@", fmt.Sprintf("%d-%d", 10+i, 100+i)).Replace(request)
	}
	return text
}

func requireVerdict(t *testing.T, problems []Problem, legal bool) {
	t.Helper()
	if legal != (len(problems) == 0) || !legal && !strings.HasPrefix(problems[0].Text, "no linearization") {
		t.Fatalf("legal = %t, but the problems are %v", legal, problems)
	}
}

// In each legal history, the first request must take effect after the second. The search tries it first, and must not
// try every subset of the crowd before it backtracks.
func TestManyConcurrentRequestsGetAVerdict(t *testing.T) {
	for name, others := range map[string]string{
		"aborted":     crowd("rollback @ aborted") + crowd("submit @ aborted") + crowd("look @ aborted"),
		"committed":   crowd("commit @ committed") + crowd("begin @ open") + crowd("look @ not found"),
		"no response": crowd("commit 5 nothing") + crowd("begin 5 nothing") + crowd("rollback 5 nothing"),
	} {
		t.Run(name, func(t *testing.T) {
			history := "submit 0-200 open; look 1-99 not found" + others
			requireVerdict(t, checkStatus(asked(t, history)), true)
			requireVerdict(t, checkStatus(asked(t, history+"; look 300-301 not found")), false)
		})
	}
	t.Run("locks", func(t *testing.T) {
		history := "A S 0-200; B X 1-99; A end 400-401 committed" + crowd("R# S @")
		requireVerdict(t, lockings(t, history).Check(), true)
		requireVerdict(t, lockings(t, history+"; C X 300-301").Check(), false)
	})
}

// A transaction that is submitted in one request may end while its grants are still unconfirmed. If the search could place the
// end before a grant, that grant would never be released. Only a much later writer would reveal the mistake, and the search
// would first try it for every subset of the readers in between.
func TestTransactionEndsOnlyAfterItsGrants(t *testing.T) {
	for name, blocked := range map[string]string{
		"first grant":  "B S 1-12; B end 2-13 committed",
		"second grant": "B S 1-12; B S 1-12; B end 2-13 committed",
	} {
		t.Run(name, func(t *testing.T) {
			history := []string{"A U 0-10", blocked, "A end 11-14 committed"}
			for i := range 40 {
				at := 20 + 10*i
				history = append(history, fmt.Sprintf("R%d S %d-%d; R%[1]d end %[4]d-%[5]d committed", i, at, at+2, at+1, at+3))
			}
			legal := strings.Join(append(history, "C X 500-501"), "; ")
			requireVerdict(t, lockings(t, legal).Check(), true)
			requireVerdict(t, lockings(t, legal+"; D S 502-503; C end 504-505 committed").Check(), false)
		})
	}
}

func TestSearchThatTimesOutFails(t *testing.T) {
	operations := statusOperations(asked(t, "submit 0-200 open; look 1-99 not found"+crowd("look @ open")))
	unpruned := model{statusModel, func(any, operation) timing { return anyTime }}
	if why := explain(operations, unpruned, time.Millisecond); !strings.HasPrefix(why, "no verdict") {
		t.Errorf("explanation = %q, want a timeout", why)
	}
}

func TestPruningKeepsEveryVerdict(t *testing.T) {
	const seeds = 5_000
	for name, tc := range map[string]struct {
		model   model
		history func(*testing.T, *rand.Rand) []operation
	}{
		"status": {model{statusModel, statusTiming}, randomStatusHistory},
		"locks":  {model{lockModel, lockTiming}, randomLockHistory},
	} {
		legal := 0
		for seed := range uint64(seeds) {
			operations := tc.history(t, rand.New(rand.NewPCG(seed, 2)))
			var plain []porcupine.Operation
			for _, o := range operations {
				plain = append(plain, porcupine.Operation{Input: o.input, Call: o.call, Output: o.output, Return: o.reply})
			}
			want := porcupine.CheckOperations(tc.model.Model, plain)
			if why := explain(operations, tc.model, patience); (why == "") != want {
				t.Fatalf("%s, seed %d: legal = %t, but the explanation is %q", name, seed, want, why)
			}
			if want {
				legal++
			}
		}
		if min(legal, seeds-legal) < seeds/10 {
			t.Errorf("%s: %d of %d histories are legal, want many of both kinds", name, legal, seeds)
		}
	}
}

func randomStatusHistory(_ *testing.T, rng *rand.Rand) []operation {
	var all []inquiry
	for range 2 + rng.IntN(5) {
		call := rng.Int64N(12)
		a := inquiry{"T", Question(rng.IntN(int(Commit) + 1)), Outcome(rng.IntN(int(Aborted) + 1)), call, call + 1 + rng.Int64N(10)}
		if a.outcome == Nothing {
			a.reply = never
		}
		all = append(all, a)
	}
	return statusOperations(all)
}

func randomLockHistory(t *testing.T, rng *rand.Rand) []operation {
	var parts []string
	for id := range 2 + rng.IntN(4) {
		now := rng.IntN(12)
		interval := func() string {
			call := now + rng.IntN(5)
			now = call + 1 + rng.IntN(6)
			return fmt.Sprintf("%d-%d", call, now)
		}
		for range 1 + rng.IntN(2) {
			parts = append(parts, fmt.Sprintf("T%d %c %s", id, "SSUX"[rng.IntN(4)], interval()))
		}
		if rng.IntN(2) == 0 {
			parts = append(parts, fmt.Sprintf("T%d end %s committed", id, interval()))
		}
	}
	return lockings(t, strings.Join(parts, ";")).operations()
}
