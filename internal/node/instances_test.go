package node

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/node/server/rest"
)

// shop returns the registration of an instance whose "debit" locks the given template. Its URLs differ by a query.
func shop(instance, template string) string {
	return strings.NewReplacer("NAME", instance, "KEY", template).Replace(`{"instance":"NAME",
		"http":{"prepare":"URL/prepare?NAME","commit":"URL/commit?NAME","rollback":"URL/rollback?NAME"},
		"operations":{"debit":{"params":{"account":"integer"},"locks":[{"key":"KEY"}]}}}`)
}

const debit = `"service":"shop","payload":{"op":"debit","account":"07"}`

func (a *agency) instances() any {
	var names []string
	for _, instance := range ask[rest.Service](a, "GET /v1/services/shop", "").Instances {
		names = append(names, instance.Name)
	}
	return names
}

// lockedKeys begins a transaction with one operation, and returns its id and the keys that it holds.
func (a *agency) lockedKeys(op string) (id string, keys []string) {
	a.Helper()
	begun := a.post(":begin", "{}")
	id = begun.ID
	// Within one millisecond, the random ids would decide which transaction is older.
	a.await("true", func() any { return time.Since(begun.Age.Time) > time.Millisecond })
	a.post("/"+id+"/operations", `{"step":1,`+operations(op)+`}`)
	_, text := a.send("GET /v1/locks?service=shop", "")
	for _, key := range []string{"account/7", "account/07", "acct/7"} {
		if strings.Contains(text, `"`+key+`"`) {
			keys = append(keys, key)
		}
	}
	return id, keys
}

func TestOldLocksApplyUntilTheirTransactionsEnd(t *testing.T) {
	a := newAgency(t)
	ask[rest.Service](a, "PUT /v1/services/shop", shop("one", "account/{account}"))
	a.refused("UNKNOWN_OPERATION", transactions, "{"+operations(`"service":"shop","payload":{"op":"credit"}`)+"}")
	a.refused("INVALID_PARAMETER", transactions, "{"+operations(`"service":"shop","payload":{"op":"debit"}`)+"}")
	a.refused("INVALID_SERVICE", "PUT /v1/services/shop", shop("one", "account/{id}"))
	old, keys := a.lockedKeys(debit)
	if !slices.Equal(keys, []string{"account/7", "account/07"}) {
		t.Fatalf("holds %q", keys)
	}

	if v := ask[rest.Service](a, "PUT /v1/services/shop", shop("one", "acct/{account}")); !v.OperationsPending {
		t.Errorf("the change has settled under an open transaction: %+v", v)
	}
	if tx := a.post("", `{"timeout":"100ms",`+operations(debit)+`}`); tx.Abort == nil || tx.Abort.Reason != "LOCK_TIMEOUT" {
		t.Errorf("a transaction under the new locks passed one under the old: %+v", tx)
	}
	a.post("/"+old+"/rollback", "")
	a.await("false", func() any { return ask[rest.Service](a, "GET /v1/services/shop", "").OperationsPending })
	a.await("[acct/7]", func() any { // a release at another shard may be on its way
		id, keys := a.lockedKeys(debit)
		a.post("/"+id+"/rollback", "")
		return keys
	})
}

func TestRenewalsWriteNothing(t *testing.T) {
	a := newAgency(t)
	ask[rest.Service](a, "PUT /v1/services/shop", shop("one", "account/{account}"))
	applied := func() uint64 { return a.m.Health().Shards[0].Applied }
	// Other records, such as those of retention, may be appended meanwhile.
	before := applied()
	for range 20 {
		ask[rest.Service](a, "PUT /v1/services/shop", shop("one", "account/{account}"))
		if code, text := a.send("POST /v1/services/shop/instances/one:renew", ""); code/100 != 2 {
			t.Fatal(code, text)
		}
	}
	if n := applied() - before; n >= 10 {
		t.Errorf("40 renewals appended %d entries", n)
	}
	if code, _ := a.send("POST /v1/services/shop/instances/two:renew", ""); code != http.StatusNotFound {
		t.Errorf("an unknown instance renews with status %d", code)
	}
}

func TestInstancesCanBeRegisteredAndRemoved(t *testing.T) {
	a := newAgency(t)
	register := func(body string) { ask[rest.Service](a, "PUT /v1/services/shop", body) }
	register(strings.Replace(shop("one", "k"), `"instance":"one",`, "", 1))
	register(shop("two", "k"))
	a.await("[- two]", a.instances)
	register(shop("one", "k")) // at the nameless instance's address
	a.await("[one two]", a.instances)
	ask[rest.Service](a, "DELETE /v1/services/shop/instances/one", "")
	a.refused("LAST_INSTANCE", "DELETE /v1/services/shop/instances/two", "")
	a.refused("NOT_FOUND", "DELETE /v1/services/shop/instances/one", "")
	a.await("[two]", a.instances)
}

func TestSilentInstancesExpireExceptTheLast(t *testing.T) {
	a := newAgency(t, func(c *shard.Config) { c.InstanceLifetimeUs, c.ForgetCheckIntervalUs = 200_000, 20_000 })
	for n := range 3 {
		ask[rest.Service](a, "PUT /v1/services/shop", shop(fmt.Sprint("n", n), "k"))
	}
	a.await("[n2]", a.instances)
	if tx := a.post("", `{`+operations(debit)+`}`); tx.Abort != nil {
		t.Errorf("%+v", tx)
	}
}
