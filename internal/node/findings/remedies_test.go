package findings

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

var saysDown = regexp.MustCompile(`(?i)not responded|is down:|\bstart (it|the service|or repair)`)

func TestOnlyAServiceWithoutAResponseIsCalledDown(t *testing.T) {
	for cause, lastError := range map[failure.Cause]string{
		failure.NoResponse:       "status 500", // the text must not matter
		failure.ErrorResponse:    "connection refused",
		"":                       "connection refused", // from a node of 0.10.0
		"A_LATER_CAUSE":          "connection refused",
		failure.Slow:             timedOut,
		failure.Unavailable:      rm.Outage("it gave no reason").Reason,
		failure.SignatureRefused: rm.Denied("status 401").Reason,
		failure.WrongResponder:   rm.Misdirected(&rm.Result{Kind: rm.Done}, "no header").Reason,
		failure.RateLimited:      "status 429",
		failure.StatusNotFound:   wire.StatusNotFound + ": status 404",
	} {
		for _, identity := range []string{"", "5c1f"} {
			w := calm()
			w.silent(time.Hour)
			w.a.Identity, w.a.Health.Cause, w.a.Health.LastError = identity, cause, lastError
			w.vitals[0].Rejections = map[string]int{"OVERLOADED": 7}
			w.vitals[0].Overloads = []wire.Overload{{Cause: "service_down", Service: "a", Rejected: 7}}
			found := NewCache(w).Get().Findings
			if len(found) != 2 || found[0].Severity != Critical || found[0].LastError != lastError {
				t.Fatalf("cause %q: findings = %+v, want a critical one with the error, and the overload", cause, found)
			}
			for _, f := range found {
				if down := saysDown.MatchString(fmt.Sprint(f)); down != (cause == failure.NoResponse) {
					t.Errorf("cause %q: says that the service is down = %t: %+v", cause, down, f)
				}
			}
		}
	}
}

// errorPlaces causes each kind of finding that shows an error.
var errorPlaces = map[Kind]func(w *world, lastError string){
	ServiceSilent:  func(w *world, lastError string) { w.fails(time.Hour, lastError) },
	MessageFailing: func(w *world, lastError string) { w.failingMessages(time.Hour, lastError) },
	PreparesFailing: func(w *world, lastError string) {
		w.a.Health.Recent = wire.RecentCalls{FailedPrepares: 10, PrepareError: lastError}
	},
	NotDelivered: func(w *world, lastError string) {
		w.a.Health = wire.ServiceHealth{InDoubt: 1, InDoubtSince: ago(time.Hour)}
		w.has("in_doubt", "h", wire.Branch{State: "committing", LastError: lastError})
	},
}

// Whichever finding shows an error, its first remedy is the one for that error.
func TestKnownErrorGetsItsRemedyFirst(t *testing.T) {
	for lastError, want := range map[string]string{
		rm.Outage("the connection to its server failed: connection refused").Reason: "Its server is down",
		rm.Outage("not connected to NATS: nats: Authorization Violation").Reason:    "Its server rejects its login",
		rm.Outage("the database is read-only (SQLSTATE 25006)").Reason:              "Its server is read-only",
		"overloaded: the server has reached its maxmemory":                          "Its server is full",
		`stream "ORDERS" did not store the message: maximum messages exceeded`:      "Its stream or queue is full",
		`status 503: {"error":"the database account lacks a privilege"}`:            "Its account lacks a permission",
		"overloaded: a lock was not granted in time":                                "Another session holds a lock in its database",
		`status 200 without {"outcome":"committed"}: {}`:                            "The service itself sends that response",
		wire.StatusNotFound + ": commit returned unknown; status: status 404":       "It has no status endpoint",
		`no_destination: messages[0]: stream "ORDERS" is sealed`:                    "Its stream is sealed",
		"status 429: slow down": "It has a rate limit",
		"no vote within the transaction's timeout: the service is slow, or waits for a lock in its database": "It is frozen or overloaded",
	} {
		for kind, place := range errorPlaces {
			w := calm()
			w.a.Broker = "nats:1"
			place(w, lastError)
			if found := NewCache(w).Get().Findings; len(found) != 1 || found[0].Kind != kind || found[0].Remedies[0].Case != want {
				t.Errorf("%s: findings = %+v, want %s with the remedy %q", lastError, found, kind, want)
			}
		}
	}
}

// A timeout does not show whether a service is frozen or only late.
func TestTimeoutGetsAdviceToCheckTheServiceBeforeALongerTimeout(t *testing.T) {
	for _, lastError := range []string{timedOut, wire.VoteOverdue} {
		for kind, place := range errorPlaces {
			w := calm()
			place(w, lastError)
			found := NewCache(w).Get().Findings
			if len(found) != 1 || found[0].Kind != kind {
				t.Fatalf("%s: findings = %+v, want %s", lastError, found, kind)
			}
			f := found[0]
			if strings.Contains(fmt.Sprint(f), "slow") || !strings.Contains(f.Remedies[0].Advice, "is alive") ||
				!strings.Contains(fmt.Sprint(f.Remedies[1:]), "longer timeout") {
				t.Errorf("%s: %+v", kind, f)
			}
		}
	}
}

func TestPlainServiceGetsNoAdviceAboutADatabase(t *testing.T) {
	for _, lastError := range []string{"status 500: invoice 7 is read-only", "status 500: merchant is not connected to a bank account"} {
		for kind, place := range errorPlaces {
			w := calm()
			w.a.Identity = ""
			place(w, lastError)
			if found := NewCache(w).Get().Findings; len(found) != 1 || found[0].Kind != kind || strings.Contains(fmt.Sprint(found), "DSN") {
				t.Errorf("%s: findings = %+v, want %s without advice about a DSN", lastError, found, kind)
			}
		}
	}
}

func TestRemedyFollowsTheCauseWhateverTheText(t *testing.T) {
	for kind, place := range errorPlaces {
		w := calm()
		place(w, "status 500: "+wire.WithoutOutcome)
		h := &w.a.Health
		h.LastCause, h.MessageCause, h.Recent.PrepareCause = failure.Unimplemented, failure.Unimplemented, failure.Unimplemented
		if found := NewCache(w).Get().Findings; len(found) != 1 || found[0].Remedies[0].Case != "Its server lacks the method" {
			t.Errorf("%s: findings = %+v, want the remedy for a missing method", kind, found)
		}
	}
}

func TestBrokerThatRefusesIsNotAnAgentThatIsDown(t *testing.T) {
	w := calm()
	w.fails(time.Minute, "a resource alarm in RabbitMQ blocks publishers: low on memory")
	w.a.Broker = "rabbitmq:1"
	if f := NewCache(w).Get().Findings[0]; !strings.Contains(f.Cause, "is running, but has been unable to publish") {
		t.Errorf("headline = %q", f.Cause)
	}
}

func TestFloodOfAQuotaGetsAdviceOnItsRate(t *testing.T) {
	for name, c := range map[string]struct {
		declared    float64
		rateLimited int // of 1,000 calls
		want        string
	}{
		"no rate is declared":           {0, 30, "Declare the calls a second"},
		"the declared rate is too high": {0.5, 300, "Lower the declared rate, which is 0.5 a second"},
		"the declared rate holds":       {20, 5, "gets more work than its declared rate of 20 a second"},
	} {
		w := calm()
		w.a.CallsPerSecond, w.a.Health.Recent = &c.declared, wire.RecentCalls{Calls: 1000, RateLimited: c.rateLimited}
		w.vitals[0].Rejections = map[string]int{"OVERLOADED": 7}
		w.vitals[0].Overloads = []wire.Overload{{Cause: "service", Service: "a", Rejected: 7}}
		found := NewCache(w).Get().Findings
		for _, f := range found {
			if text := fmt.Sprint(f); !strings.Contains(text, c.want) || strings.Contains(text, "max_in_flight") || strings.Contains(text, "broken") {
				t.Errorf("%s: %s", name, text)
			}
		}
		if len(found) == 0 {
			t.Errorf("%s: no finding", name)
		}
	}
}
