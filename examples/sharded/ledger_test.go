//go:build integration

package sharded

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

const guide = "../../docs/guides/sharded-databases.md"

// migration begins the only listing of the guide that is in no file.
const migration = "  add_currency:"

func listings(t *testing.T) (all []string) {
	t.Helper()
	for _, block := range regexp.MustCompile("(?ms)^```(?:go|sql|yaml)\n(.*?)^```").FindAllStringSubmatch(read(t, guide), -1) {
		all = append(all, block[1])
	}
	return all
}

func TestGuideShowsTheseFiles(t *testing.T) {
	var files string
	for _, file := range testkit.Value(filepath.Glob("*.*"))(t) {
		if !strings.HasSuffix(file, "_test.go") {
			files += read(t, file)
		}
	}
	all := listings(t)
	if len(all) == 0 {
		t.Fatal("the guide has no listings")
	}
	for _, listing := range all {
		if !strings.Contains(files, listing) && !strings.HasPrefix(listing, migration) {
			t.Errorf("not in a tested file:\n%s", listing)
		}
	}
}

// The cases share the databases. Each uses its own accounts, except for the payout, which comes after those that expect
// the opening balances.
func TestLedger(t *testing.T) {
	s := start(t)
	for _, c := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"transfers", s.transfers},
		{"migration", s.migration},
		{"move", s.move},
		{"transfer during a move", s.transferDuringMove},
		{"transfer before the directory shows a move", s.transferBeforeRedirect},
		{"sums with small pools", s.sumsWithSmallPools},
		{"sum during a transfer", s.sumDuringTransfer},
		{"sum before a fee is confirmed", s.sumBeforeConfirm},
		{"outage", s.outage},
		{"payout", s.payout},
	} {
		if !t.Run(c.name, c.run) {
			t.Fatal(s.node.LogText())
		}
		if total, err := s.Sum(t.Context()); err != nil || total != allMoney {
			t.Fatalf("after %s: the sum is %d, %v, want %d", c.name, total, err, allMoney)
		}
	}
}

func expectAbort(t *testing.T, err error, code string) {
	t.Helper()
	if aborted, ok := errors.AsType[*assent.AbortedError](err); !ok || aborted.Code != code {
		t.Fatalf("got %v, want an abort with the code %q", err, code)
	}
}

func (s *system) transfers(t *testing.T) {
	ctx := t.Context()
	for range 2 { // the second time, both are replays
		testkit.NoError(t, s.Transfer(ctx, "across", 1, 2, 100))
		testkit.NoError(t, s.Transfer(ctx, "within", 1, 4, 50))
	}
	expectAbort(t, s.Transfer(ctx, "no money for the fee", 3, 2, openingBalance), "insufficient")
	expectAbort(t, s.Transfer(ctx, "negative", 3, 2, -5), "")
	if err := s.Transfer(ctx, "to an unknown account", 3, customers+1, 5); err == nil {
		t.Error("a transfer to an unknown account succeeded")
	}
	s.expectBalance(t, "db-1", 1, openingBalance-150-2*feeCents)
	s.expectBalance(t, "db-2", 2, openingBalance+100)
	s.expectBalance(t, "db-3", 3, openingBalance)
	s.expectBalance(t, "db-1", 4, openingBalance+50)
	s.expectBalance(t, house, feeAccount, 2*feeCents)
}

func (s *system) migration(t *testing.T) {
	ctx := t.Context()
	for _, listing := range listings(t) {
		if strings.HasPrefix(listing, migration) {
			s.write(t, "wallet.yaml", read(t, "wallet.yaml")+listing)
		}
	}
	const columns = `SELECT count(*) FROM information_schema.columns WHERE table_name = 'account' AND column_name = 'currency'`
	testkit.Value(s.DBs["db-2"].ExecContext(ctx, `ALTER TABLE account ADD COLUMN currency int`))(t)
	for _, service := range []string{"db-1", "db-2", "db-3"} {
		testkit.Await(t, service+" has reloaded its file", func() bool {
			return strings.Contains(testkit.Get(t, s.node.URL+"/v1/services/"+service), "add_currency")
		})
	}
	if err := s.Migrate(ctx, "add_currency"); !strings.Contains(fmt.Sprint(err), "already exists") {
		t.Fatalf("got %v, want the refusal of db-2", err)
	}
	s.expect(t, "db-1", columns, 0)
	s.expect(t, "db-3", columns, 0)

	testkit.Value(s.DBs["db-2"].ExecContext(ctx, `ALTER TABLE account DROP COLUMN currency`))(t)
	for range 2 { // the second is a replay
		testkit.NoError(t, s.Migrate(ctx, "add_currency"))
	}
	for _, service := range []string{"db-1", "db-2", "db-3"} {
		s.expect(t, service, columns, 1)
	}
}

func (s *system) move(t *testing.T) {
	ctx := t.Context()
	testkit.NoError(t, s.Transfer(ctx, "before the move", 10, 11, 100))
	for _, to := range []string{"db-2", "db-3", "db-3"} {
		testkit.NoError(t, s.Move(ctx, 10, to))
	}
	testkit.NoError(t, s.Transfer(ctx, "before the move", 10, 11, 100)) // a retry, which now names db-3
	err := s.Transfer(ctx, "before the move", 10, 11, 200)
	if rejected, ok := errors.AsType[*assent.Error](err); !ok || rejected.Reason != assent.ReasonIdempotencyKeyConflict {
		t.Errorf("another amount under the same id: got %v, want a conflict", err)
	}
	s.expectBalance(t, "db-3", 10, openingBalance-100-feeCents)
	s.expect(t, "db-3", `SELECT sum(cents) FROM entry WHERE account = 10`, -100-feeCents)
	s.expect(t, "db-1", `SELECT count(*) FROM account WHERE id = 10`, 0)
	s.expect(t, "db-2", `SELECT count(*) FROM account WHERE id = 10`, 0)
	s.expectBalance(t, "db-2", 11, openingBalance+100)
	testkit.NoError(t, s.Move(ctx, 10, "db-1"))
}

// The transfer looks the account up in its old database, and then waits for the move's key.
func (s *system) transferDuringMove(t *testing.T) {
	var transferred chan error
	mover := s.connect(t, assent.Config{}, func(query string) {
		if strings.Contains(query, "to_json") && transferred == nil {
			transferred = background(func() error { return s.Transfer(t.Context(), "during the move", 20, 21, 100) })
			testkit.Await(t, "the transfer waits", func() bool { return s.someoneWaits(t) })
		}
	})
	testkit.NoError(t, mover.Move(t.Context(), 20, "db-1"))
	testkit.NoError(t, <-transferred)
	s.expectBalance(t, "db-1", 20, openingBalance-100-feeCents)
	s.expectBalance(t, "db-3", 21, openingBalance+100)
	testkit.NoError(t, s.Move(t.Context(), 20, "db-2"))
}

// The databases apply a move one after the other. Here the old one has let the account go, but the house is late.
func (s *system) transferBeforeRedirect(t *testing.T) {
	var transferred chan error
	testkit.NoError(t, s.Client.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
		testkit.NoError(t, tx.Lock(ctx, assent.Exclusive("directory/26").Of(house)))
		testkit.Value(s.DBs["db-1"].ExecContext(ctx, `INSERT INTO account VALUES (26, $1)`, openingBalance))(t)
		testkit.Value(s.DBs["db-2"].ExecContext(ctx, `DELETE FROM account WHERE id = 26`))(t)
		transferred = background(func() error { return s.Transfer(t.Context(), "before the redirect", 26, 27, 100) })
		testkit.Await(t, "the transfer ends or waits", func() bool { return len(transferred) > 0 || s.someoneWaits(t) })
		return tx.Defer(ctx, house, payload{"op": "redirect", "account": 26, "service": "db-1"})
	}, assent.WithTimeout(time.Minute)))
	testkit.NoError(t, <-transferred)
	s.expectBalance(t, "db-1", 26, openingBalance-100-feeCents)
	testkit.NoError(t, s.Move(t.Context(), 26, "db-2"))
}

// Sums that took their connections in different orders would wait for each other.
func (s *system) sumsWithSmallPools(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	l := s.connect(t, assent.Config{}, nil)
	for _, db := range l.DBs {
		db.SetMaxOpenConns(1)
	}
	for range 5 {
		var sums []chan error
		for range 4 {
			sums = append(sums, background(func() error {
				_, err := l.Sum(ctx)
				return err
			}))
		}
		for _, sum := range sums {
			testkit.NoError(t, <-sum)
		}
	}
}

// withoutLocks is a transport that makes Sum lock an unused key. It is the control for the tests of the sum.
type withoutLocks struct{}

func (withoutLocks) RoundTrip(req *http.Request) (*http.Response, error) {
	if strings.HasSuffix(req.URL.Path, "/locks") {
		body, err := io.ReadAll(req.Body)
		if err != nil {
			return nil, err
		}
		req = req.Clone(req.Context())
		req.Body = io.NopCloser(bytes.NewReader(bytes.ReplaceAll(body, []byte(`"account"`), []byte(`"nothing"`))))
	}
	return http.DefaultTransport.RoundTrip(req)
}

var control = assent.Config{HTTPClient: &http.Client{Transport: withoutLocks{}}}

// A transfer starts after the second of the four snapshots. It changes three databases, and no two of its
// amounts cancel out, so it falsifies the sum unless it waits.
func (s *system) sumDuringTransfer(t *testing.T) {
	sum := func(id string, cfg assent.Config) int64 {
		var snapshots int
		var transferred chan error
		l := s.connect(t, cfg, func(query string) {
			if !strings.Contains(query, "LIMIT 0") {
				return
			}
			if snapshots++; snapshots == 3 {
				transferred = background(func() error {
					_, err := s.Client.Submit(t.Context(), assent.Submission{Completed: true, Operations: []assent.Operation{
						{Service: "db-1", Payload: payload{"op": "debit", "account": 31, "cents": 100 + feeCents, "reference": id}},
						{Service: "db-2", Payload: payload{"op": "credit", "account": 32, "cents": 100, "reference": id}},
						{Service: house, Payload: payload{"op": "fee", "account": feeAccount, "amount": feeCents}},
					}})
					return err
				})
				testkit.Await(t, "the transfer ends or waits", func() bool { return len(transferred) > 0 || s.someoneWaits(t) })
			}
		})
		total := testkit.Value(l.Sum(t.Context()))(t)
		testkit.NoError(t, <-transferred)
		return total
	}
	if total := sum("unlocked", control); total == allMoney {
		t.Error("the sum is right without locks, so this test proves nothing")
	}
	if total := sum("locked", assent.Config{}); total != allMoney {
		t.Errorf("sum = %d, want %d", total, allMoney)
	}
}

// The customers' databases have committed, so only the lock at the house can make the sum wait for the fee.
func (s *system) sumBeforeConfirm(t *testing.T) {
	ctx := t.Context()
	unlocked := s.connect(t, control, nil)
	blocker := testkit.Value(s.DBs[house].BeginTx(ctx, nil))(t)
	defer func() { _ = blocker.Rollback() }()
	testkit.Value(blocker.ExecContext(ctx, `SELECT FROM account WHERE id = $1 FOR NO KEY UPDATE`, feeAccount))(t)
	transferred := background(func() error { return s.Transfer(ctx, "slow fee", 40, 41, 100) })
	s.expectBalance(t, "db-1", 40, openingBalance-100-feeCents)
	s.expectBalance(t, "db-2", 41, openingBalance+100)
	if total := testkit.Value(unlocked.Sum(ctx))(t); total != allMoney-feeCents {
		t.Errorf("sum without locks = %d, want it to lack the fee", total)
	}
	var total int64
	summed := background(func() (err error) {
		total, err = s.Sum(ctx)
		return err
	})
	testkit.Await(t, "the sum ends or waits", func() bool { return len(summed) > 0 || s.someoneWaits(t) })
	testkit.NoError(t, errors.Join(blocker.Rollback(), <-summed, <-transferred))
	if total != allMoney {
		t.Errorf("sum = %d, want %d", total, allMoney)
	}
}

func (s *system) outage(t *testing.T) {
	ctx := t.Context()
	transfer := func(from, to int) []assent.Operation {
		return []assent.Operation{
			{Service: "db-1", Payload: payload{"op": "debit", "account": from, "cents": 100, "reference": "outage"}},
			{Service: "db-3", Payload: payload{"op": "credit", "account": to, "cents": 100, "reference": "outage"}},
		}
	}
	submit := func(from, to int) func() error {
		return func() error { // with time to spare for the restart
			_, err := s.Client.Submit(ctx, assent.Submission{Timeout: time.Minute, Operations: transfer(from, to)})
			return err
		}
	}
	s.thirdServer.Kill()
	first := background(submit(52, 51))                        // reveals the outage
	testkit.Await(t, "db-3 is known to be down", func() bool { // a submission then aborts without having begun
		probe := assent.Submission{ID: assent.NewID(), Timeout: 200 * time.Millisecond, Operations: transfer(58, 57)}
		_, err := s.Client.Submit(ctx, probe)
		expectAbort(t, err, "")
		return len(testkit.Value(s.Client.Get(ctx, probe.ID))(t).Branches) == 0
	})
	later := background(submit(55, 54))
	testkit.Await(t, "the later transfer waits before it begins", func() bool {
		waiting, _ := testkit.LookupMetric(testkit.Get(t, s.node.URL+"/metrics"), "assent_service_waiting_submissions")
		return waiting == 1
	})
	if _, err := s.Sum(ctx); err == nil {
		t.Error("a sum succeeded without db-3")
	}
	if err := s.Move(ctx, 60, "db-1"); err == nil {
		t.Error("a customer moved away from db-3")
	}
	testkit.NoError(t, s.Transfer(ctx, "between healthy databases", 55, 56, 5)) // the waiting transfer holds no key
	testkit.NoError(t, s.thirdServer.Restart())
	testkit.NoError(t, errors.Join(<-first, <-later))
	s.expectBalance(t, "db-3", 51, openingBalance+100)
	s.expectBalance(t, "db-3", 54, openingBalance+100)
}

func (s *system) payout(t *testing.T) {
	ctx := t.Context()
	cents := map[int64]int64{}
	for account := range int64(customers) {
		cents[account+1] = account + 1
	}
	for range 2 { // the second is a replay
		testkit.NoError(t, s.Payout(ctx, "january", cents))
	}
	cents[customers] = payoutFunds
	expectAbort(t, s.Payout(ctx, "too much", cents), "insufficient")

	s.expectBalance(t, house, payoutAccount, payoutFunds-customers*(customers+1)/2)
	for service, want := range map[string]int64{"db-1": 1667, "db-2": 1667, "db-3": 1666} {
		s.expect(t, service, `SELECT count(*) FROM entry WHERE reference LIKE 'payout/%'`, want)
		s.expect(t, service, `SELECT count(*) FROM entry WHERE reference = 'payout/january' AND cents = account`, want)
	}
}
