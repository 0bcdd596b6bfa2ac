package node

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/node/server/rest"
)

// notifier returns the registration of an instance with after-commit actions.
func notifier(instance string, actions ...string) string {
	for i, name := range actions {
		actions[i] = fmt.Sprintf(`%q:{"do":"URL/%s/%s"}`, name, instance, name)
	}
	return fmt.Sprintf(`{"instance":%q,"actions":{%s}}`, instance, strings.Join(actions, ","))
}

func TestChangesAreJudgedByTheResultingInstances(t *testing.T) {
	a := newAgency(t)
	const put, remove = "PUT /v1/services/shop", "DELETE /v1/services/shop/instances/"
	ask[rest.Service](a, put, notifier("stable", "mail"))
	ask[rest.Service](a, put, notifier("canary", "mail", "sms"))
	a.post("", `{`+operations(`"service":"shop","action":"sms","delay":"24h","payload":1`)+`}`)

	ask[rest.Service](a, remove+"stable", "")
	a.refused("LAST_INSTANCE", remove+"canary", "")
	ask[rest.Service](a, put, notifier("stable", "mail"))

	a.refused("STILL_NEEDED", remove+"canary", "")
	a.refused("STILL_NEEDED", put, notifier("canary", "mail"))
	a.refused("STILL_NEEDED", put, strings.Replace(notifier("canary", "mail"), "canary", "successor", 1)) // at the canary's address

	ask[rest.Service](a, put, notifier("second", "sms"))
	ask[rest.Service](a, remove+"canary", "")
	a.await("[second stable]", a.instances)
}

func TestServiceHasTheFeaturesOfAnyInstance(t *testing.T) {
	a := newAgency(t)
	const put = "PUT /v1/services/shop"
	ask[rest.Service](a, put, `{"actions":{"reserve":{"do":"URL/old/reserve"},"notify":{"do":"URL/old/notify"}}}`)
	ask[rest.Service](a, put, `{"instance":"new",
		"http":{"prepare":"URL/prepare","commit":"URL/commit","rollback":"URL/rollback","vote":"URL/vote","in_doubt":"URL/in_doubt"},
		"actions":{"reserve":{"do":"URL/new/reserve","undo":"URL/new/release"},"notify":{"do":"URL/new/notify","validate":"URL/new/validate"}}}`)
	count := func(path string) int {
		a.mu.Lock()
		defer a.mu.Unlock()
		return len(slices.DeleteFunc(slices.Clone(a.calls), func(call string) bool { return !strings.HasPrefix(call, path) }))
	}
	a.await("true", func() any { return count("/in_doubt") > 0 })

	id := a.post(":begin", "{}").ID
	a.post("/"+id+"/operations", `{"step":1,`+operations(`"service":"shop","when":"own"`)+`}`)
	a.post("/"+id+"/rollback", "")

	const transactions = 8
	for range transactions {
		tx := a.post("", `{`+operations(`"service":"shop","payload":0`, `"service":"shop","action":"reserve","payload":1`, `"service":"shop","action":"notify","payload":2`)+`}`)
		if tx.Abort != nil || tx.Branches[1].When != "before_commit" {
			t.Fatalf("got %+v, want a commit with an undoable action", tx)
		}
	}
	for _, path := range []string{"/new/reserve", "/new/validate"} {
		if got := count(path); got < transactions {
			t.Errorf("%s got %d calls, want %d", path, got, transactions)
		}
	}
}

func TestPendingChangeListsUnchangedOperations(t *testing.T) {
	a := newAgency(t)
	const put = "PUT /v1/services/shop"
	with := func(credit string) string {
		return strings.Replace(shop("one", "account/{account}"), `"operations":{`, `"operations":{"credit":{"locks":[{"key":"`+credit+`"}]},`, 1)
	}
	unchanged := func() any { return ask[rest.Service](a, "GET /v1/services/shop", "").UnchangedOperations }
	ask[rest.Service](a, put, with("old"))
	open, _ := a.lockedKeys(debit)
	ask[rest.Service](a, put, with("new"))
	a.await("[debit]", unchanged)
	a.post("/"+open+"/rollback", "")
	a.await("[]", unchanged)
}

func TestFailingChecksAreCounted(t *testing.T) {
	a := newAgency(t)
	failing := func() any {
		v, err := a.m.Service(t.Context(), "hotel")
		if err != nil || v.Health.ChecksFailingSince.IsZero() != (v.Health.FailingChecks == 0) {
			t.Fatalf("health = %+v, %v", v.Health, err)
		}
		return v.Health.FailingChecks
	}
	a.fail("/car", 500)
	const begin = `{"idle_timeout":"100ms","check":{` + car + `}}`
	first := a.post(":begin", begin).ID
	a.post(":begin", begin)
	a.await("2", failing)
	if tx := ask[rest.Transaction](a, "GET /v1/transactions/"+first, ""); tx.Branches[0].LastError == "" {
		t.Errorf("the check has no last error: %+v", tx.Branches[0])
	}
	a.post("", `{`+operations(book)+`}`) // a response to another call
	a.await("2", failing)
	a.post("/"+first+"/rollback", "")
	a.await("1", failing)
	a.fail("/car", 0)
	a.await("0", failing)
}
