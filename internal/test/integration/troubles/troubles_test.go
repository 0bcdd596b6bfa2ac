//go:build integration && linux

package troubles

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/findings"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

type trouble string

const (
	down          trouble = "down"
	full          trouble = "full"
	readOnly      trouble = "read_only"
	wrongPassword trouble = "wrong_password"
	noPermission  trouble = "no_permission"
)

// row is what an operator must learn of a trouble.
type row struct {
	kind   findings.Kind
	cause  string // part of the finding's headline
	said   string // part of the error that the finding quotes
	remedy string // the case of the first remedy
	// refusal is part of the abort message of new transactions, if the agent's validation rejects their messages. The
	// finding is then about a message that was validated before the trouble began.
	refusal string
	// inapplicable says why the server cannot have the trouble.
	inapplicable string
}

// The first remedies.
const (
	serverDown     = "Its server is down"
	serverFull     = "Its server is full"
	streamFull     = "Its stream or queue is full"
	serverReadOnly = "Its server is read-only"
	loginRejected  = "Its server rejects its login"
	notPermitted   = "Its account lacks a permission"
)

func outage(said, remedy string) row {
	return row{kind: findings.ServiceSilent, cause: "has been unable to use its server", said: said, remedy: remedy}
}

func onlyErrors(said, remedy string) row {
	return row{kind: findings.ServiceSilent, cause: "has returned only errors", said: said, remedy: remedy}
}

func cannotPublish(said, remedy string) row {
	return row{kind: findings.ServiceSilent, cause: "is running, but has been unable to publish", said: said, remedy: remedy}
}

// noNewWork is for a server that still rolls back.
func noNewWork(said, remedy string) row {
	return row{kind: findings.PreparesFailing, cause: "has accepted no new work", said: said, remedy: remedy}
}

func refused(said, remedy string) row {
	return row{kind: findings.MessageFailing, cause: "failing", said: said, remedy: remedy, refusal: said}
}

// agents has a row for each agent and trouble. For a database, noPermission includes the agent's own records. A missing
// permission for the user's data alone is a no vote, whose reason the client sees.
var agents = []struct {
	name  string
	start func(*testing.T) *server
	rows  map[trouble]row
}{
	{"postgres", startPostgreSQL, map[trouble]row{
		down:          outage("connection refused", serverDown),
		full:          noNewWork("disk or table is full", serverFull),
		readOnly:      outage("default_transaction_read_only", serverReadOnly),
		wrongPassword: outage("rejected the login", loginRejected),
		noPermission:  onlyErrors("lacks a privilege", notPermitted),
	}},
	{"mysql", startMySQL, map[trouble]row{
		down:          outage("connection refused", serverDown),
		full:          noNewWork("disk or table is full", serverFull),
		readOnly:      outage("is read-only", serverReadOnly),
		wrongPassword: outage("rejected the login", loginRejected),
		noPermission:  onlyErrors("lacks a privilege", notPermitted),
	}},
	{"redis", startRedis, map[trouble]row{
		down:          outage("connection refused", serverDown),
		full:          noNewWork("maxmemory", serverFull),
		readOnly:      outage("is a replica", serverReadOnly),
		wrongPassword: outage("rejected the user name or password", loginRejected),
		noPermission:  onlyErrors("may not run HSET", notPermitted),
	}},
	{"kafka", startKafka, map[trouble]row{
		down:          outage("connection refused", serverDown),
		full:          {inapplicable: "a topic deletes its oldest records, and a broker whose disk is full shuts down"},
		readOnly:      {inapplicable: "a topic is made read-only with an ACL, which is a missing permission"},
		wrongPassword: outage("SASL_AUTHENTICATION_FAILED", loginRejected),
		noPermission:  refused("not_authorized", notPermitted),
	}},
	{"nats", startNATS, map[trouble]row{
		down:          outage("connection refused", serverDown),
		full:          cannotPublish("maximum messages exceeded", streamFull),
		readOnly:      refused("is sealed", "Its stream is sealed"),
		wrongPassword: outage("Authorization Violation", loginRejected),
		noPermission:  refused("not_authorized", notPermitted),
	}},
	{"rabbitmq", startRabbitMQ, map[trouble]row{
		down:          outage("connection refused", serverDown),
		full:          cannotPublish("resource alarm", serverFull),
		readOnly:      {inapplicable: "RabbitMQ has no such mode: it blocks publishers only with an alarm, which is the trouble full"},
		wrongPassword: outage("username or password not allowed", loginRejected),
		noPermission:  refused("not_authorized", notPermitted),
	}},
}

// TestDailyTroubles starts one server for each kind of agent. The troubles of one account run at the same time, and
// those of the whole server follow one by one. They mostly wait, and t.Parallel would run only one for each core.
//
//tiers:deep
func TestDailyTroubles(t *testing.T) {
	var kinds sync.WaitGroup
	defer kinds.Wait()
	for _, kind := range agents {
		kinds.Go(func() {
			t.Run(kind.name, func(t *testing.T) {
				server, s := kind.start(t), startSystem(t)
				var rows sync.WaitGroup
				var later []func()
				for _, trouble := range []trouble{noPermission, wrongPassword, readOnly, full, down} {
					want := kind.rows[trouble]
					run := func() { t.Run(string(trouble), func(t *testing.T) { s.suffer(t, server, trouble, want) }) }
					switch {
					case (want.inapplicable == "") != (server.causes[trouble] != nil):
						t.Errorf("%s needs either a cause, or a reason why it does not apply", trouble)
					case want.inapplicable != "":
					case trouble == down || slices.Contains(server.serverWide, trouble):
						later = append(later, run)
					default:
						rows.Go(run)
					}
				}
				rows.Wait()
				for _, run := range later {
					run()
				}
			})
		})
	}
}

// suffer takes two agents through a trouble: one that runs inside the node, and one that the node calls over HTTP.
func (s *system) suffer(t *testing.T, server *server, trouble trouble, want row) {
	account := "app_" + string(trouble)
	settings, op := server.createAccount(t, account)
	var ops []wire.Operation
	for _, inNode := range []bool{true, false} {
		op.Service = account + choose(inNode, "_in_node", "_over_http")
		s.startAgent(t, op.Service, settings(), inNode)
		if want.kind != findings.PreparesFailing { // a vote would delay that finding by a minute
			s.awaitWork(t, op)
		}
		ops = append(ops, op)
	}
	var commitHeld []func()
	for _, op := range ops {
		if want.refusal != "" {
			commitHeld = append(commitHeld, s.holdAfterValidation(t, op))
		}
	}

	server.causes[trouble](t, account, true)
	func() {
		defer server.causes[trouble](t, account, false) // even after a failure, since further troubles follow
		for i, commit := range commitHeld {
			s.awaitOutcome(t, ops[i], func(tx wire.Transaction) bool {
				return tx.Abort != nil && strings.Contains(tx.Abort.Message, want.refusal)
			})
			commit()
		}
		s.awaitFindings(t, ops, want)
	}()
	for _, op := range ops {
		s.awaitWork(t, op)
	}
}

// awaitFindings keeps ordering until each service has had the wanted finding.
func (s *system) awaitFindings(t *testing.T, ops []wire.Operation, want row) {
	t.Helper()
	ops, attempt := slices.Clone(ops), -1
	poller.Eventually(t, func() error {
		attempt++
		var others []rest.Finding
		ops = slices.DeleteFunc(ops, func(op wire.Operation) (found bool) {
			for range want.orders(attempt) {
				_, _ = s.order(t, op, "cards", orderTimeout) // the trouble may have the order rejected
			}
			for _, f := range s.findings(t, op.Service) {
				// The agent is running all the time.
				if text := fmt.Sprint(f.Cause, f.Remedies); strings.Contains(text, "has not responded") || strings.Contains(text, "Start it.") {
					t.Fatalf("a false cause: %+v", f)
				}
				found = found || want.matches(f)
				others = append(others, f)
			}
			return found
		})
		if len(ops) > 0 {
			return fmt.Errorf("the findings about %s are %+v, want %+v", ops[0].Service, others, want)
		}
		return nil
	})
}

// orders returns how many orders precede an attempt to see the finding. The finding PreparesFailing needs ten of them,
// and yields to ServiceSilent until their rollbacks have succeeded.
func (r row) orders(attempt int) int {
	if r.kind != findings.PreparesFailing {
		return 1
	}
	return choose(attempt%30 == 0, 12, 0)
}

func (r row) matches(f rest.Finding) bool {
	return f.Kind == string(r.kind) && f.Severity != string(findings.Notice) && strings.Contains(f.Cause, r.cause) &&
		strings.Contains(f.LastError, r.said) && len(f.Remedies) > 0 && f.Remedies[0].Case == r.remedy
}

const orderTimeout = 5 * time.Second

// awaitOutcome keeps ordering until one of the orders is as wanted.
func (s *system) awaitOutcome(t *testing.T, op wire.Operation, wanted func(wire.Transaction) bool) {
	t.Helper()
	var ids []string
	poller.Eventually(t, func() (err error) {
		var tx wire.Transaction
		for _, id := range ids {
			if tx, err = s.Transaction(t.Context(), id); err == nil && wanted(tx) {
				return nil
			}
		}
		id, rejected := s.order(t, op, "cards", orderTimeout)
		if rejected == nil {
			ids = append(ids, id)
		}
		return fmt.Errorf("the last order at %s: %+v, %+v, %w", op.Service, tx, tx.Abort, errors.Join(err, rejected))
	})
}

// awaitWork waits until a service has done the work of a new order.
func (s *system) awaitWork(t *testing.T, op wire.Operation) {
	t.Helper()
	s.awaitOutcome(t, op, func(tx wire.Transaction) bool {
		return tx.Abort == nil && slices.ContainsFunc(tx.Branches, func(b wire.Branch) bool {
			return b.Service == op.Service && (b.State == wire.BranchCommitted || b.State == wire.BranchDone)
		})
	})
}

// holdAfterValidation submits an order, and returns once its message has been validated. The order commits after commit is called.
func (s *system) holdAfterValidation(t *testing.T, op wire.Operation) (commit func()) {
	t.Helper()
	charging, charge := context.WithTimeout(t.Context(), patience)
	defer charge()
	held, commit := context.WithCancel(t.Context())
	s.registerCards(t, "cards_of_"+op.Service, func(*http.Request) {
		charge()
		<-held.Done()
	})
	_, err := s.order(t, op, "cards_of_"+op.Service, patience)
	testkit.NoError(t, err)
	if <-charging.Done(); !errors.Is(charging.Err(), context.Canceled) {
		t.Fatal("the order has not been validated")
	}
	return commit
}
