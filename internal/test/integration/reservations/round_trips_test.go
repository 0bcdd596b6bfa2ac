//go:build integration

package reservations

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/test/support/proxytest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// intercept puts a proxy between later agents and the server. It calls onRequest with the first chunk of each request.
func (d *database) intercept(onRequest func(chunk []byte)) {
	address := regexp.MustCompile(`127\.0\.0\.1:\d+`).FindString(d.dsn)
	proxy := proxytest.Intercept(d.t, address, func(context.Context, io.Writer) proxytest.Filter {
		var sending atomic.Bool
		return func(toServer bool, chunk []byte) proxytest.Verdict {
			if wasSending := sending.Swap(toServer); toServer && !wasSending {
				onRequest(chunk)
			}
			return proxytest.Forward
		}
	})
	d.dsn = strings.Replace(d.dsn, address, proxy.Address, 1)
}

func refusalsCostFewRoundTrips(t *testing.T, d *database) {
	const calls, limit = 60, 45
	var requests atomic.Int64
	d.intercept(func([]byte) { requests.Add(1) })
	d.exec("UPDATE account SET balance = 100000")
	in := d.start(paymentsFile)
	for name, c := range map[string]struct{ covered, declined string }{
		"written by hand": {debit(1, 0), debit(1, 600)},
		"declared":        {`{"op":"take","id":1,"amount":1}`, `{"op":"take","id":1,"amount":200000}`},
	} {
		// Some rounds also prepare statements, overlap with background work, or form small groups.
		fewest := int64(math.MaxInt64)
		for round := 0; round < 30 && fewest > limit; round++ {
			before := requests.Load()
			concurrently(calls, func(i int) {
				if i%20 == 10 {
					in.vote(prepare(c.declined), "no")
				} else {
					in.accepts(c.covered)
				}
			})
			fewest = min(fewest, requests.Load()-before)
		}
		t.Logf("%s: %d round trips", name, fewest)
		if fewest > limit {
			t.Errorf("%s: %d calls with 3 refusals took %d round trips, want at most %d", name, calls, fewest, limit)
		}
	}
}

// A distant server needs longer for the lookup than a group waits for a locked row.
func slowTableLookupBlocksNoCall(t *testing.T, d *database) {
	d.dsn += "?tls=false" // MySQL offers TLS by default, which would hide the lookup from the proxy
	var distant atomic.Bool
	var lookups atomic.Int64
	d.intercept(func(chunk []byte) {
		if distant.Load() && bytes.Contains(chunk, []byte("SELECT table_type, engine FROM information_schema.tables")) {
			lookups.Add(1)
			time.Sleep(150 * time.Millisecond)
		}
	})
	in := d.start(bank)
	distant.Store(true)
	// A lookup is due every few seconds. On a busy machine, its call may be too slow for a group anyway.
	for deadline, tick := time.Now().Add(patience), time.Tick(100*time.Millisecond); time.Now().Before(deadline) && !t.Failed(); <-tick {
		alone, before := in.counter("group_fallbacks"), lookups.Load()
		in.accepts(debit(1, 0))
		if lookups.Load() > before && in.counter("group_fallbacks") == alone {
			return
		}
	}
	t.Errorf("after %d lookups, no call with a lookup has stayed in its group", lookups.Load())
}

const paymentsFile = bank + `
  take: {take: account.balance, by: id}
  give: {give: account.balance, by: id}
`

func takes(account, amount int) string {
	return fmt.Sprintf(`{"op":"take","id":%d,"amount":%d}`, account, amount)
}

func gives(account, amount int) string {
	return strings.Replace(takes(account, amount), "take", "give", 1)
}

// fewestRoundTrips repeats run until it takes no more than want, and returns its best count. Some runs also connect,
// prepare statements, rehearse, or overlap with background work.
func fewestRoundTrips(requests *atomic.Int64, want int64, run func()) int64 {
	fewest := int64(math.MaxInt64)
	for round := 0; round < 5 || round < 50 && fewest > want; round++ {
		before := requests.Load()
		run()
		fewest = min(fewest, requests.Load()-before)
	}
	return fewest
}

// An order waits for its reserve, its check and its confirm in turn. One agent plays all of its services.
func orderTakesFewRoundTrips(t *testing.T, d *database) {
	check, want := localcommit.PostgreSQLCheck, int64(1+1+1)
	if d.kind == "mysql" {
		check, want = localcommit.MySQLCheck, 2+1+2
		d.dsn = strings.Replace(d.dsn, "app", "root", 1) // it creates the mark's procedure
	}
	var requests atomic.Int64
	d.intercept(func([]byte) { requests.Add(1) })
	d.exec("CREATE TABLE purchase (item int)")
	in, orders := d.start(paymentsFile), 0
	identity := in.Resource.(interface{ Identity() string }).Identity()
	got := fewestRoundTrips(&requests, want, func() {
		c := in.accepts(takes(1, 1), gives(2, 1))
		local, err := d.db.Begin()
		testkit.NoError(t, err)
		defer func() { _ = local.Rollback() }()
		mark := localcommit.Mark(check, c.Transaction, identity, localcommit.Scope("bank", ""))
		for _, statement := range []string{"SAVEPOINT assent_begun", "INSERT INTO purchase VALUES (1)", mark} {
			_, err = local.Exec(statement)
			testkit.NoError(t, err)
		}
		testkit.NoError(t, local.Commit())
		call := decision(c, participant.PhaseDo)
		call.Branch, call.Action, call.Operations = 2, check, []json.RawMessage{localcommit.Request{}.Encode()}
		result, err := participant.ActionsOf(in.Resource).Do(t.Context(), call)
		if err != nil || string(result) != string(localcommit.Committed) {
			t.Fatalf("check = %s, %v", result, err)
		}
		in.commit(c)
		orders++
	})
	if got != want {
		t.Errorf("an order took %d round trips, want %d", got, want)
	}
	d.expectAccount(1, 100-orders, 0)
	d.expectAccount(2, 100+orders, 0)
}
