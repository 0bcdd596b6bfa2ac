package node

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/durationpb"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/node/server/rest"
)

// finds waits for the findings about services, with their counts. Those about the node depend on the machine.
func (a *agency) finds(want string) (last rest.Finding) {
	a.Helper()
	a.await(want, func() any {
		list := ask[rest.FindingList](a, "GET /v1/findings", "")
		got := list.Missing
		for _, f := range list.Findings {
			if f.Subject != "n1" && f.Severity != "notice" {
				last, got = f, append(got, f.Severity, f.Kind, f.Subject)
				for _, one := range f.Affected {
					got = append(got, fmt.Sprint(one.Count))
				}
			}
		}
		return got
	})
	return last
}

func (a *agency) dial() *grpc.ClientConn {
	conn, err := grpc.NewClient(a.m.GRPC.String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		a.Fatal(err)
	}
	a.Cleanup(func() { _ = conn.Close() })
	return conn
}

func TestFindingsFollowOutageAndRecovery(t *testing.T) {
	a := newAgency(t)
	a.finds("[]")
	a.fail("/commit", 503)
	id := a.submit(pay, book)
	a.reaches(id, "committing: committing done")
	waiter := a.submit(pay, book)
	f := a.finds("[critical service_silent bank 1 1]")
	if list := ask[rest.TransactionList](a, "GET "+f.Affected[0].List, "").Transactions; len(list) != 1 || list[0].ID != id {
		t.Errorf("%s: %+v", f.Affected[0].List, list)
	}
	if list := ask[rest.LockList](a, "GET "+f.Affected[1].List, "").Locks; len(list) != 1 || list[0].Waiters[0].Transaction != waiter {
		t.Errorf("%s: %+v", f.Affected[1].List, list)
	}
	answer, err := assentv1.NewClusterServiceClient(a.dial()).ListFindings(t.Context(), &assentv1.ListFindingsRequest{})
	if err != nil || answer.GetStatus() != "critical" {
		t.Fatal(answer, err)
	}
	if g := answer.GetFindings()[0]; g.GetSaid() != f.LastError || g.GetRunbook() != f.Runbook || g.GetAffected()[0].GetList() != f.Affected[0].List || g.GetWays()[0].GetAction() != "wake" {
		t.Errorf("gRPC: %v\nREST: %+v", g, f)
	}

	a.post("/"+waiter+"/rollback", "")
	a.post("/"+id+"/branches/1:settle", `{"outcome":"rolled_back","reason":"seen","force":true}`)
	f = a.finds("[critical hazard bank 1 0]") // the second line has no count, and quotes the reason
	a.post("/"+f.Remedies[0].Target+"/resolve", `{"note":"seen"}`)
	a.finds("[]")
}

func TestStuckUndoIsAFindingUntilItSucceeds(t *testing.T) {
	a := newAgency(t)
	a.fail("/car", 422)
	a.fail("/cancel", 500)
	a.submit(book, car)
	a.finds("[critical undo_stuck hotel 0]")
	a.fail("/cancel", 0)
	a.finds("[]")
}

func TestListFiltersWorkOverRESTAndGRPC(t *testing.T) {
	a := newAgency(t)
	a.fail("/car", 422)
	a.post("", "{"+operations(book)+"}")
	id := a.post("", "{"+operations(car)+"}").ID
	a.lists("reason=ACTION_REFUSED", id)
	a.lists("older_than=1h")
	a.refused("INVALID_FIELD", "GET /v1/transactions?reason=TIRED", "")
	a.refused("INVALID_DURATION", "GET /v1/transactions?older_than=5", "")
	a.refused("INVALID_DURATION", "GET /v1/transactions?older_than=-5s", "")
	client := assentv1.NewTransactionServiceClient(a.dial())
	for want, r := range []*assentv1.ListTransactionsRequest{{OlderThan: durationpb.New(time.Hour)}, {Reason: "ACTION_REFUSED"}, {}} {
		if list, err := client.ListTransactions(t.Context(), r); err != nil || len(list.GetTransactions()) != want {
			t.Errorf("%v: %v, %v", r, list, err)
		}
	}
}

// explains waits for a finding of a kind about the service bank, whose headline has a phrase.
func (a *agency) explains(kind, phrase string) (found rest.Finding) {
	a.Helper()
	a.await("found", func() any {
		list := ask[rest.FindingList](a, "GET /v1/findings", "").Findings
		for _, found = range list {
			if found.Kind == kind && found.Subject == "bank" && strings.Contains(found.Cause, phrase) {
				return "found"
			}
		}
		return list
	})
	return found
}

func TestFindingSaysWhetherTheServiceResponds(t *testing.T) {
	a := newAgency(t)
	a.fail("/commit", 500)
	a.submit(pay, book)
	a.explains("service_silent", "has returned only errors")
	a.services.Close()
	if f := a.explains("service_silent", "has not responded"); !strings.HasPrefix(f.Remedies[0].Advice, "Start it.") {
		t.Errorf("remedies = %+v", f.Remedies)
	}
}

func TestFailingPreparesAreAFindingAlthoughRollbacksSucceed(t *testing.T) {
	a := newAgency(t)
	a.fail("/prepare", 503)
	for range 10 {
		id := a.submit(pay, book)
		a.await("true", func() any {
			return ask[rest.Transaction](a, "GET /v1/transactions/"+id, "").Branches[0].LastError != ""
		})
		a.post("/"+id+"/rollback", "")
		a.await("aborted", func() any { return ask[rest.Transaction](a, "GET /v1/transactions/"+id, "").State })
	}
	if f := a.explains("prepares_failing", "no new work"); f.Severity != "warning" || !strings.Contains(f.LastError, "not today") {
		t.Errorf("finding = %+v, want a warning with the error", f)
	}
	a.fail("/prepare", 0)
	a.reaches(a.submit(pay, book), "committed: committed done")
	a.finds("[]")
}

func TestStatusURLWithoutAnEndpointIsNamedAndItsRemedyWorks(t *testing.T) {
	a := newAgency(t)
	// The status URL must confirm that a branch is lost, if the service has registered one.
	plain := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"outcome":"unknown"}`) }))
	t.Cleanup(plain.Close)
	register := func(status string) {
		ask[rest.Service](a, "PUT /v1/services/bank", `{"capabilities":["one_phase","tombstone"],
			"http":{"prepare":"URL/prepare","commit":"`+plain.URL+`","rollback":"URL/rollback"`+status+`}}`)
	}
	register(`,"status":"URL/status"`)
	a.fail("/status", 404)
	id := a.submit(pay, book)
	f := a.explains("service_silent", "status URL of bank has been responding with 404")
	if want := "assent service put bank --prepare URL --commit URL --rollback URL"; f.Remedies[0].Command != want {
		t.Errorf("remedies = %+v, want %s first", f.Remedies, want)
	}
	register("")
	a.await("true", func() any { return ask[rest.Transaction](a, "GET /v1/transactions/"+id, "").Hazard })
}

func TestBareAcknowledgmentGetsAFindingWithTheResponseToSend(t *testing.T) {
	// --base registers a status URL, which the service may not serve.
	for name, status := range map[string]string{"without status": "", "with status": `,"status":"URL/status"`} {
		t.Run(name, func(t *testing.T) {
			a := newAgency(t)
			ask[rest.Service](a, "PUT /v1/services/bank", `{"capabilities":["one_phase","tombstone"],
			"http":{"prepare":"URL/prepare","commit":"URL/commit","rollback":"URL/rollback"`+status+`}}`)
			a.fail("/status", http.StatusNotFound)
			a.fail("/commit", http.StatusNoContent)
			id := a.submit(pay, book)
			if f := a.explains("service_silent", "without their outcome"); !strings.Contains(f.Remedies[0].Advice, `200 {"outcome":"committed"}`) {
				t.Errorf("remedies = %+v, want the response to send first", f.Remedies)
			}
			a.fail("/commit", 0)
			a.reaches(id, "committed: committed done")
		})
	}
}
