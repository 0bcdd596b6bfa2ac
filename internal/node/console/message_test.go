//go:build integration

package console_test

import (
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// step is an action that runs before the decision.
func step(service string) wire.Operation {
	return wire.Operation{Service: service, Action: "book", Payload: []byte(`{"card":"secret-payload"}`)}
}

func (w *world) reachBranch(id string, branch int, state wire.BranchState) {
	w.t.Helper()
	testkit.Await(w.t, "a branch of "+id+" is "+string(state), func() bool {
		tx, err := w.Transaction(w.t.Context(), id)
		return err == nil && tx.Branches[branch-1].State == state
	})
}

func (w *world) reachMetric(line string) {
	w.t.Helper()
	testkit.Await(w.t, line, func() bool {
		r, err := http.NewRequest("GET", w.URL()+"/metrics", nil)
		testkit.NoError(w.t, err)
		return strings.Contains(w.send(r).body, "\n"+line+"\n")
	})
}

// reachFindings waits until a complete diagnosis has exported n findings with the label.
func (w *world) reachFindings(label string, n float64) {
	w.t.Helper()
	testkit.Await(w.t, "the findings with "+label, func() bool {
		r, err := http.NewRequest("GET", w.URL()+"/metrics", nil)
		testkit.NoError(w.t, err)
		metrics := w.send(r).body
		got, _ := testkit.LookupMetric(metrics, "assent_finding", label)
		return got == n && testkit.Metric(w.t, metrics, "assent_findings_complete") == 1
	})
}

func TestMessagesAreListedRetriedAndDropped(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	mail := w.service("mail")
	mail.answers.Store("/do", func(w http.ResponseWriter) {
		w.Header().Set("Retry-After", "3600") // only the operator retries
		http.Error(w, "no such address "+hostile, http.StatusUnprocessableEntity)
	})
	fixed, bad := w.submit("committed", message("mail")), w.submit("committed", message("mail"))
	w.awaitFailures(fixed, bad)
	later := message("mail")
	later.Delay = 72 * time.Hour
	delayed := w.submit("committed", later)
	w.reachMetric(`assent_service_failing_messages{service="mail"} 2`)

	b := newTab(t)
	b.arrive(w.console+"services", "2 messages not delivered")
	b.use("2 messages")
	b.listed(min(fixed, bad), max(fixed, bad))
	b.inspect("failing-messages")

	b.open(w.console + "transaction?id=" + fixed)
	b.use("Retry now")
	b.see("The message failed again", "Failing for", fixed+"/1/do")
	b.inspect("failing-message")
	mail.answer("do", 200, `{}`)
	b.use("Retry now")
	b.see("The message was delivered")
	w.reachBranch(fixed, 1, "done")
	mail.answer("do", 422, `{}`)
	w.reachMetric(`assent_service_failing_messages{service="mail"} 1`)

	b.arrive(w.console+"findings", "1 message to mail keeps failing", "no such address")
	b.inspect("finding-message")
	b.use("Choose a message")
	b.listed(bad)
	b.open(w.console + "transaction?id=" + bad)
	b.use("Drop")
	b.see("Drop message to mail", "secret-payload")
	b.inspect("drop")
	b.confirm("typo")
	w.reachBranch(bad, 1, "dropped")
	w.wantAudit("drop", "", "typo")
	b.arrive(w.console+"audit", "Dropped a message of", "branch 1 at mail dropped")

	b.open(w.console + "transaction?id=" + delayed)
	b.use("Cancel")
	b.see("It is due in 2 days", "secret-payload")
	b.confirm("paid")
	w.reachBranch(delayed, 1, "dropped")
	w.reachMetric(`assent_service_failing_messages{service="mail"} 0`)
}

func TestSettleFormsShowPayloadsOnlyWithReadData(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1, "admin", "operate")
	_, ids := w.owingBank("a", "b")
	for _, page := range []string{"transaction?id=" + ids[0], "settle?branch=2&id=" + ids[0], "settle?service=bank-b"} {
		if _, body := w.refresh("admin", page); !strings.Contains(body, "secret-payload") {
			t.Errorf("%s hides the payload:\n%s", page, body)
		}
		if _, body := w.refresh("operate", page); strings.Contains(body, "secret-") || !strings.Contains(body, "read-data") {
			t.Errorf("%s shows data without read-data, or does not name the role:\n%s", page, body)
		}
	}
}

func TestALongStepIsNotAFailure(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.service("video").answer("do", 202, `{}`)
	id := w.submit("preparing", step("video"))
	testkit.Await(t, "it has been called twice", func() bool {
		s, err := w.Service(t.Context(), "video")
		return err == nil && s.Health.Failures >= 2
	})
	for page, want := range map[string]string{
		"transaction?id=" + id: "video is working on its action", "services": "Working", "findings": "Nothing needs attention", "settle?service=video": "video is responding",
	} {
		if body := w.request(page, nil).body; !strings.Contains(body, want) {
			t.Errorf("%s does not say %q:\n%s", page, want, body)
		}
	}
	w.reachFindings(`kind="service_silent"`, 0)
}

// loseResponseThenRefuse submits a step whose first attempt times out at a gateway, and whose retries are refused.
func (w *world) loseResponseThenRefuse(state string) (id string) {
	var calls atomic.Int32
	w.service("pay").answers.Store("/do", func(w http.ResponseWriter) {
		if calls.Add(1) == 1 {
			w.WriteHeader(http.StatusGatewayTimeout)
		} else {
			w.WriteHeader(http.StatusUnprocessableEntity)
		}
	})
	return w.submit(state, step("pay"))
}

func TestUncertainActionHazardShowsItsIdempotencyKey(t *testing.T) {
	t.Parallel()
	brief := shard.DefaultConfig()
	brief.DoubtUs = 1000
	w := newWorldOf(t, brief, 1)
	id := w.loseResponseThenRefuse("hazard")
	b := newTab(t)
	b.arrive(w.console, "pay may have executed an action of an aborted transaction", id+"/1/do")
	b.inspect("finding-doubt")
	b.use("Resolve")
	b.see("1 action may have taken effect without an undo", id+"/1/do")
	b.inspect("resolve-doubt")
	b.arrive(w.console+"transaction?id="+id, "undo the action there")
}

func TestActionWithUnknownOutcomeIsExplained(t *testing.T) {
	t.Parallel()
	endless := shard.DefaultConfig()
	endless.DoubtUs = time.Hour.Microseconds()
	w := newWorldOf(t, endless, 1)
	id := w.loseResponseThenRefuse("aborting")
	w.reachBranch(id, 1, "doubted")
	if r := w.request("drop?branch=1&id="+id, url.Values{"reason": {"wrong form"}, "force": {"yes"}}); r.status < 400 {
		t.Errorf("the form for messages settles an undoable action: status %d", r.status)
	}
	if r := w.request("settle?branch=1&id="+id, nil); !strings.Contains(r.body, id+"/1/do") {
		t.Errorf("the settle form does not name the key: %s", r.body)
	}
	b := newTab(t)
	b.open(w.console + "transaction?id=" + id)
	b.see("Aborted, but pay may have executed its action", "earlier attempt got no definite response")
	b.inspect("doubted")
}

func TestQueuedMessagesAreShownAndFreed(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	mail := w.service("mail")
	mail.answers.Store("/do", func(w http.ResponseWriter) {
		w.Header().Set("Retry-After", "3600")
		w.WriteHeader(http.StatusUnprocessableEntity)
	})
	ordered := message("mail")
	ordered.Order = hostile
	head := w.submit("committed", ordered)
	w.awaitFailures(head)
	next := w.submit("committed", ordered)

	b := newTab(t)
	b.arrive(w.console+"services", "1 message behind earlier ones")
	b.arrive(w.console+"transaction?id="+next, "queued behind an earlier one", "Order key", hostile, "blocked by transaction", head[28:])
	b.inspect("queued-message")
	mail.answer("do", 200, `{}`)
	b.open(w.console + "drop?branch=1&id=" + head)
	b.see("Later messages with the same order key are sent without it")
	b.confirm("typo")
	w.reachBranch(next, 1, "done")
}
