package node

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

func TestMessageWaitsForTheEchoUntilTheInstanceIsKnownToBeAlive(t *testing.T) {
	for name, instance := range map[string]string{"renews": `"instance":"one",`, "registers again": ""} {
		t.Run(name, func(t *testing.T) {
			a := newAgency(t)
			var silent atomic.Bool
			mail := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				if !silent.Load() {
					w.Header().Set(rm.IdentityHeader, "data-1")
				}
			}))
			t.Cleanup(mail.Close)
			register := func() { // for a named instance, this only renews
				ask[rest.Service](a, "PUT /v1/services/mail", fmt.Sprintf(`{%s"identity":"data-1","actions":{"send":{"do":%q}}}`, instance, mail.URL))
			}
			branch := func(id string) rest.Branch {
				return ask[rest.Transaction](a, "GET /v1/transactions/"+id, "").Branches[0]
			}
			const message = `"service":"mail","action":"send","payload":1`
			register()
			first := a.submit(message)
			a.await("done", func() any { return branch(first).State })

			silent.Store(true)
			second := a.submit(message)
			a.await(string(failure.WrongResponder), func() any { return wire.ParseCause(branch(second).LastError) })
			a.await("done", func() any {
				register()
				return branch(second).State
			})
		})
	}
}
