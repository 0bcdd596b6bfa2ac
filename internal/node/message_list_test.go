package node

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/assent-tx/assent/internal/node/server/rest"
)

func TestListedMessagesShareACallIfTheReceiverTakesLists(t *testing.T) {
	a := newAgency(t)
	bodies := make(chan string, 4)
	broker := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		bodies <- string(body)
		w.Header().Set("Content-Type", "application/json")
		_, _ = io.WriteString(w, `{"also_stored":1}`)
	}))
	defer broker.Close()
	for orderBy, want := range map[string][]string{
		"list":      {`[{"branch":1,"payload":1},{"branch":2,"payload":2},{"branch":3,"payload":3}]`, "3"},
		"kafka_key": {"1", "2", "3"},
	} {
		ask[rest.Service](a, "PUT /v1/services/"+orderBy, fmt.Sprintf(`{"actions":{"publish":{"do":%q,"order_by":%q}}}`, broker.URL, orderBy))
		message := `"service":"` + orderBy + `","action":"publish","payload":`
		a.post("", `{"wait":"completed",`+operations(message+"1", message+"2", message+"3")+`}`)
		for _, body := range want {
			if got := <-bodies; got != body {
				t.Fatalf("%s: got %s, want %s", orderBy, got, body)
			}
		}
		a.await("0", func() any { return ask[rest.Service](a, "GET /v1/services/"+orderBy, "").Health.Outbox })
	}
}
