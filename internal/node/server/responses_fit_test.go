package server

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// returned is a committed transaction with a result of each size, at a branch of its own.
func returned(id string, sizes ...int) wire.Transaction {
	tx := wire.Transaction{ID: id, State: "committed", Began: someTime}
	for i, size := range sizes {
		tx.Branches = append(tx.Branches, wire.Branch{ID: strconv.Itoa(i + 1), Service: "ledger-a", State: "committed", Vote: "yes", Results: [][]byte{[]byte(`"` + strings.Repeat("x", size) + `"`)}})
	}
	return tx
}

// talkative is a fake that returns large responses.
type talkative struct {
	*fake
	step      wire.Transaction
	list      func(wire.ListQuery) wire.TransactionPage
	services  []wire.Service
	locks     func(wire.LockQuery) wire.LockPage
	deadlocks []wire.Deadlock
}

func (f *talkative) Enlist(context.Context, string, wire.Step) (wire.Transaction, error) {
	return f.step, nil
}

func (f *talkative) Transactions(_ context.Context, q wire.ListQuery) (wire.TransactionPage, error) {
	return f.list(q), nil
}

// Search returns a page whose gaps take more than 1 MiB.
func (f *talkative) Search(_ context.Context, q wire.SearchQuery) (wire.SearchPage, error) {
	return wire.SearchPage{TransactionPage: f.list(q.ListQuery), History: wire.Coverage{Gaps: slices.Repeat(someGaps, 40_000)}}, nil
}

func (f *talkative) Services(context.Context) ([]wire.Service, error) { return f.services, nil }
func (f *talkative) Locks(_ context.Context, q wire.LockQuery) (wire.LockPage, error) {
	return f.locks(q), nil
}
func (f *talkative) Deadlocks(context.Context) ([]wire.Deadlock, error) { return f.deadlocks, nil }

// Every response fits within a gRPC client's default message size limit.
func TestResponsesFitTheGRPCMessageLimit(t *testing.T) {
	const mib = 1 << 20
	f := &talkative{fake: &fake{ready: true}}
	conn := dial(t, newServer(t, f, Limits{}))
	transactions, registry := assentv1.NewTransactionServiceClient(conn), assentv1.NewRegistryServiceClient(conn)
	omitted := func(tx *assentv1.Transaction) (list string) {
		for _, b := range tx.GetBranches() {
			if b.GetResultsOmitted() == (len(b.GetResults()) > 0) {
				t.Errorf("branch %s has %d results, omitted: %t", b.GetId(), len(b.GetResults()), b.GetResultsOmitted())
			}
			if b.GetResultsOmitted() {
				list += b.GetId()
			}
		}
		return list
	}

	for want, sizes := range map[string][]int{
		"": {mib, mib, mib}, "5": {mib, 900 << 10, mib, 900 << 10, mib}, "1": {5 * mib, 10}, "2": {mib, 4 * mib, 3*mib - 1000},
	} {
		f.submit = func(context.Context, wire.Submission) (wire.Transaction, error) {
			return returned(someID, sizes...), nil
		}
		tx, err := transactions.SubmitTransaction(testContext(t), &assentv1.SubmitTransactionRequest{Id: someID, Operations: []*assentv1.Operation{{Service: "ledger-a", Payload: []byte("1")}}})
		if err != nil || tx.GetState() != assentv1.TransactionState_TRANSACTION_STATE_COMMITTED || omitted(tx) != want {
			t.Errorf("submit with results of %v: omitted %q, want %q; %v", sizes, omitted(tx), want, err)
		}
	}

	f.step = returned(someID, 2*mib)
	f.step.StepResults = [][]byte{make([]byte, 3*mib), nil}
	step := &assentv1.EnlistOperationsRequest{Id: someID, Step: 1, Operations: []*assentv1.StepOperation{{Service: "ledger-a", Payload: []byte("1")}}}
	if r, err := transactions.EnlistOperations(testContext(t), step); err != nil || len(r.GetResults()) != 2 || r.GetResultsOmitted() || omitted(r.GetTransaction()) != "1" {
		t.Errorf("a step with 3 MiB: %d results, %v", len(r.GetResults()), err)
	}
	f.step = returned(someID)
	f.step.StepResults = [][]byte{make([]byte, 3*mib), make([]byte, mib)}
	if r, err := transactions.EnlistOperations(testContext(t), step); err != nil || len(r.GetResults()) != 0 || !r.GetResultsOmitted() || r.GetTransaction() == nil {
		t.Errorf("a step with 4 MiB: %d results, %v", len(r.GetResults()), err)
	}

	// A page ends at the message size limit, and the next one resumes there.
	f.list = func(q wire.ListQuery) (p wire.TransactionPage) {
		p.NextPageToken = "last"
		for i := range 9 {
			if id := fmt.Sprintf("%s%d", someID[:len(someID)-1], i); id > q.PageToken {
				p.Transactions = append(p.Transactions, returned(id, mib))
			}
		}
		return p
	}
	pages := pagesOf(t, "last", func(token string) (string, int, error) {
		r, err := transactions.ListTransactions(testContext(t), &assentv1.ListTransactionsRequest{PageToken: token})
		return r.GetNextPageToken(), len(r.GetTransactions()), err
	})
	if pages != "3 3 3" {
		t.Errorf("transactions in pages of %s", pages)
	}
	r, err := transactions.ListTransactions(testContext(t), &assentv1.ListTransactionsRequest{Since: "1h"})
	if err != nil || len(r.GetTransactions()) != 2 || r.GetNextPageToken() != r.GetTransactions()[1].GetId() || len(r.GetHistory().GetGaps()) == 0 {
		t.Errorf("a search with many gaps: %d transactions, %v", len(r.GetTransactions()), err)
	}
	for i := range 100 {
		f.services = append(f.services, wire.Service{ServiceSpec: wire.ServiceSpec{Name: fmt.Sprintf("s%02d", i), Resources: []string{strings.Repeat("x", 100_000)}}})
	}
	if pages = pagesOf(t, "", func(token string) (string, int, error) {
		r, err := registry.ListServices(testContext(t), &assentv1.ListServicesRequest{PageToken: token})
		return r.GetNextPageToken(), len(r.GetServices()), err
	}); pages != "41 41 18" {
		t.Errorf("services in pages of %s", pages)
	}
	many := make([]wire.LockHolder, 500)
	for i := range many {
		many[i] = wire.LockHolder{Transaction: strings.Repeat("x", 10_000)}
	}
	f.locks = func(q wire.LockQuery) (p wire.LockPage) {
		for _, key := range []string{"", "a", "b"} {
			if l := (wire.Lock{Service: "s", Key: key, Holders: many, Waiters: many}); wire.LockCursorOf("s", key, 0).String() > q.PageToken {
				p.Locks = append(p.Locks, l)
			}
		}
		return p
	}
	if pages = pagesOf(t, "", func(token string) (string, int, error) {
		r, err := transactions.ListLocks(testContext(t), &assentv1.ListLocksRequest{PageToken: token})
		return r.GetNextPageToken(), len(r.GetLocks()), err
	}); pages != "1 1 1" {
		t.Errorf("locks in pages of %s", pages)
	}
	f.deadlocks = make([]wire.Deadlock, 100)
	for i := range f.deadlocks {
		f.deadlocks[i].Cycle = []wire.CycleWait{{Key: strings.Repeat("x", 100_000)}}
	}
	if r, err := transactions.ListDeadlocks(testContext(t), &assentv1.ListDeadlocksRequest{}); err != nil || len(r.GetDeadlocks()) != 41 {
		t.Errorf("%d deadlocks, %v", len(r.GetDeadlocks()), err)
	}
}

// pagesOf pages through a list up to the token last, and returns the page sizes.
func pagesOf(t *testing.T, last string, page func(token string) (next string, n int, err error)) string {
	t.Helper()
	var sizes []string
	for token, more := "", true; more && len(sizes) < 10; more = token != last {
		next, n, err := page(token)
		if err != nil {
			t.Fatalf("page %d: %v", len(sizes)+1, err)
		}
		token, sizes = next, append(sizes, strconv.Itoa(n))
	}
	return strings.Join(sizes, " ")
}

// A client with an 8 KiB header limit, such as Java's, still gets each error's code, reason
// and transaction state.
func TestErrorsFitIntoTheHeader(t *testing.T) {
	f := &fake{ready: true}
	s := newServer(t, f, Limits{})
	pipe := bufconn.Listen(1 << 16)
	served := make(chan error, 1)
	go func() { served <- s.grpc.Serve(pipe) }()
	conn, err := grpc.NewClient("passthrough:///assent", grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithMaxHeaderListSize(8192),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return pipe.DialContext(ctx) }))
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = conn.Close()
		s.grpc.Stop()
		if err := <-served; err != nil {
			t.Errorf("serve: %v", err)
		}
	}()
	client := assentv1.NewTransactionServiceClient(conn)
	long := returned(someID)
	for range 64 {
		long.Branches = append(long.Branches, wire.Branch{Service: strings.Repeat("s", 63), State: "committed", LastError: strings.Repeat("e", 1024), Results: [][]byte{[]byte("1")}})
	}
	keyed := returned(someID, 10)
	keyed.Labels = wire.Labels{"a": strings.Repeat("l", 500)}
	for i := range 100 {
		keyed.Keys = append(keyed.Keys, wire.ServiceLock{Service: "a", DeclaredLock: wire.DeclaredLock{Key: strconv.Itoa(i)}})
	}
	for name, c := range map[string]struct {
		txn      wire.Transaction
		message  string
		branches int
	}{
		"a result of 10 KiB":     {returned(someID, 10<<10), "it is committed", 1},
		"many branches":          {long, "it is committed", 0},
		"a long message":         {returned(someID, 10), strings.Repeat("x", 100_000), 1},
		"a long one in Russian":  {returned(someID, 10), strings.Repeat("ж", 10_000), 1},
		"many keys besides that": {keyed, strings.Repeat("ж", 10_000), 1},
	} {
		e := reason.New(reason.AlreadyCommitted, strings.Repeat("look ", 1000), "%s", c.message)
		e.Details = map[string]string{"field": strings.Repeat("f", 1000)}
		f.rollback = func(context.Context, string) (wire.Transaction, error) { return c.txn, e }
		_, err := client.RollbackTransaction(testContext(t), &assentv1.RollbackTransactionRequest{Id: someID})
		st := status.Convert(err)
		if st.Code() != codes.FailedPrecondition || !strings.HasPrefix(c.message, strings.TrimSuffix(st.Message(), "…")) || st.Message() == "" {
			t.Errorf("%s: %.200v", name, err)
		}
		var info *errdetails.ErrorInfo
		var txn *assentv1.Transaction
		for _, d := range st.Details() {
			switch d := d.(type) {
			case *errdetails.ErrorInfo:
				info = d
			case *assentv1.Transaction:
				txn = d
			}
		}
		if info.GetReason() != "ALREADY_COMMITTED" || txn.GetState() != assentv1.TransactionState_TRANSACTION_STATE_COMMITTED || len(txn.GetBranches()) != c.branches {
			t.Errorf("%s: %v, %d branches of %v", name, info, len(txn.GetBranches()), txn.GetState())
		}
		for _, b := range txn.GetBranches() {
			if len(b.GetResults()) > 0 || !b.GetResultsOmitted() {
				t.Errorf("%s: results of %d bytes in the details", name, proto.Size(b))
			}
		}
	}
}
