package cluster

import (
	"fmt"
	"iter"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/node/rm/reach"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// surveyed is a registry, and three voters that respond as the test says.
type surveyed struct {
	*survey
	names     []string // sorted
	byName    map[string]*rm.Endpoint
	digests   map[string]string
	fails     func(member, service string) bool
	failure   reach.Trial
	tries     map[string]int // by service
	responses map[string]surveyResponse
}

func newSurveyed() *surveyed {
	w := &surveyed{byName: map[string]*rm.Endpoint{}, digests: map[string]string{}, tries: map[string]int{}}
	w.survey, w.fails = newSurvey(w), func(_, _ string) bool { return false }
	w.failure = reach.Trial{Reachability: wire.Unreachable, Cause: wire.CannotConnect}
	return w
}

func (w *surveyed) register(name string, hasListing bool) {
	e := &rm.Endpoint{Version: uint64(len(w.names) + 1), CommitURL: "http://" + name}
	if hasListing {
		e.InDoubtURL = e.CommitURL
	}
	at, _ := slices.BinarySearch(w.names, name)
	w.names, w.byName[name] = slices.Insert(w.names, at, name), e
}

func (w *surveyed) Endpoint(service string) *rm.Endpoint { return w.byName[service] }

func (w *surveyed) Endpoints(after string) iter.Seq2[string, *rm.Endpoint] {
	return func(yield func(string, *rm.Endpoint) bool) {
		from, _ := slices.BinarySearch(w.names, after+"\x00")
		for _, name := range w.names[from:] {
			if !yield(name, w.byName[name]) {
				return
			}
		}
	}
}

// run executes the given number of rounds, and returns the largest number of targets in any round.
func (w *surveyed) run(rounds int) (most int) {
	for range rounds {
		targets := w.nextTargets()
		most = max(most, len(targets))
		for _, target := range targets {
			w.tries[target.Service]++
		}
		w.responses = map[string]surveyResponse{}
		for _, member := range []string{"n1", "n2", "n3"} {
			response := surveyResponse{Settings: w.digests[member]}
			for _, target := range targets {
				trial := reach.Trial{Reachability: wire.Reachable}
				if w.fails(member, target.Service) {
					trial = w.failure
				}
				response.Trials = append(response.Trials, trial)
			}
			w.responses[member] = response
		}
		w.record(targets, w.responses, time.Now())
	}
	return most
}

func (w *surveyed) blocked(member string) (services []string) {
	for _, o := range w.obstacles(member, w.responses) {
		services = append(services, o.Services...)
	}
	return services
}

func TestSurveyOfManyServicesIsPacedAndOneVoterHidesNoOther(t *testing.T) {
	const services, last = 10_000, "s09999"
	w := newSurveyed()
	for i := range services {
		w.register(fmt.Sprintf("s%05d", i), true)
	}
	w.fails = func(member, service string) bool { return member == "n3" || member == "n2" && service == last }
	if most, limit := w.run(1+services/newPerRound+confirmRounds), newPerRound+maxPerMember+1; most > limit {
		t.Errorf("a round has %d targets, want at most %d", most, limit)
	}
	if len(w.tries) != services || len(w.blocked("n3")) != maxPerMember || !slices.Equal(w.blocked("n2"), []string{last}) {
		t.Errorf("%d services were tried; n2 cannot call %q, and n3 %q", len(w.tries), w.blocked("n2"), w.blocked("n3"))
	}
}

func TestSurveyTriesAServiceWithoutListingOnceAndOnlyIfSettingsDiffer(t *testing.T) {
	w := newSurveyed()
	expect := func(when, want string) {
		t.Helper()
		w.run(3 * passRounds)
		if got := fmt.Sprint(w.tries); got != want {
			t.Errorf("%s, the tries are %s, want %s", when, got, want)
		}
	}
	w.register("mail", false)
	expect("with equal settings", "map[]")
	w.digests["n2"] = "other"
	expect("after a change", "map[mail:1]")
	w.register("cards", false)
	expect("after a registration", "map[cards:1 mail:1]")
}

func TestSurveyTriesAServiceThatStartsLateInLaterPasses(t *testing.T) {
	const passes = 10
	for failing, blocked := range map[string]int{"": 0, "n3": 1} {
		w := newSurveyed()
		w.digests["n3"] = "other"
		w.register("mail", false)
		w.fails = func(_, _ string) bool { return true }
		w.run(passes * passRounds)
		if limit := maxRetries + passes; w.tries["mail"] > limit {
			t.Errorf("a service that is down was tried %d times, want at most %d", w.tries["mail"], limit)
		}
		w.fails = func(member, _ string) bool { return member == failing }
		before := w.tries["mail"]
		w.run(passes * passRounds)
		if got := w.blocked("n3"); len(got) != blocked || blocked == 0 && w.tries["mail"] != before+1 {
			t.Errorf("with %q failing, n3 cannot call %q after %d more tries", failing, got, w.tries["mail"]-before)
		}
	}
}

func TestSurveyLeavesAServerAloneThatTreatsAllVotersAlike(t *testing.T) {
	for _, failure := range []reach.Trial{{}, {Reachability: wire.Unsteady}, {Reachability: wire.Unreachable, Cause: wire.CallerRejected}} {
		w := newSurveyed()
		w.digests["n3"] = "other"
		w.register("cards", false)
		w.failure, w.fails = failure, func(_, _ string) bool { return true }
		if w.run(10 * passRounds); w.tries["cards"] != 1+maxRetries {
			t.Errorf("%+v: %d tries, want %d", failure, w.tries["cards"], 1+maxRetries)
		}
	}
}

func TestSurveyBlamesAVoterOnlyWhileAnotherSucceeds(t *testing.T) {
	w := newSurveyed()
	w.register("bank", true)
	for _, step := range []struct {
		failing      string
		rounds, want int
	}{
		{"n2", confirmRounds, 0}, // the first round has no targets
		{"", 1, 0},
		{"n1 n2 n3", 3 * passRounds, 0},
		{"n2", passRounds + confirmRounds, 1},
		{"", passRounds, 0},
	} {
		w.fails = func(member, _ string) bool { return strings.Contains(step.failing, member) }
		w.run(step.rounds)
		if got := w.blocked("n2"); len(got) != step.want {
			t.Fatalf("after %+v, n2 cannot call %q", step, got)
		}
	}
}

func TestVotersNeedOneSigningKeyInCommon(t *testing.T) {
	for keys, want := range map[string]string{ // a letter for each key of each voter
		",,": "", "a,a,a": "", "a,ab,a": "", "ab,b,b": "", "a": "",
		"a,a,b": "2", "a,a,": "2", "a,,": "12", "a,b": "01",
	} {
		responses, got := map[string]surveyResponse{}, ""
		for i, letters := range strings.Split(keys, ",") {
			responses[fmt.Sprint(i)] = surveyResponse{SigningKeys: strings.Split(letters, "")}
		}
		for i := range len(responses) {
			if lacksSigningKeys(fmt.Sprint(i), responses) {
				got += fmt.Sprint(i)
			}
		}
		if got != want {
			t.Errorf("with the keys %q, the voters %q lack them, want %q", keys, got, want)
		}
	}
}
