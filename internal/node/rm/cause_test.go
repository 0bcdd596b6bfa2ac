package rm

import (
	"os"
	"strings"
	"testing"
)

// If an agent or SDK rewords a lock conflict, the coordinator takes the conflict for a failure of the service.
func TestConflictPhrasesAreThoseOfTheAgentsAndSDKs(t *testing.T) {
	for path, phrases := range map[string]int{
		"participant/internal/localtx/retry.go":   2,
		"participant/internal/postgres/driver.go": 1,
		"participant/internal/store/errors.go":    1,
		"internal/agent/sqlagent/blocked.go":      1,
		"sdk/sql/postgres.sql":                    1,
	} {
		source, err := os.ReadFile("../../../" + path)
		if err != nil {
			t.Fatal(err)
		}
		for _, phrase := range conflictPhrases {
			if strings.Contains(string(source), phrase) {
				phrases--
			}
		}
		if phrases > 0 {
			t.Errorf("%s has lost a phrase: add its new wording to conflictPhrases", path)
		}
	}
}

func TestStatusURLIsBlamedUnlessAnotherProgramResponds(t *testing.T) {
	lost, done := Result{Kind: Contradicts, Outcome: OutcomeUnknown}, Result{Kind: Done}
	foreign := Misdirected(&done, "it lacks the header")
	notFound := Result{Reason: "status 404", Responded: true, NotFound: true}
	for want, c := range map[string][2]*Result{
		StatusNotFound: {&lost, &notFound},
		WrongResponder: {&foreign, &notFound},
		"":             {&lost, {Reason: "status 500", Responded: true}},
	} {
		if r := Settled(Commit, c[0], c[1]); r.Kind != Indefinite || !r.Responded || Cause(r.Reason) != want {
			t.Errorf("result = %+v, want a failed attempt with a response and the cause %q", r, want)
		}
	}
}
