//go:build integration

package e2e

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

const reservationsGuide = "docs/guides/reservations.md"

// TestReservationsGuide runs the guide's recipes on a server without prepared transactions.
func TestReservationsGuide(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	dir := t.TempDir()
	proc := serve(ctx, t, build(t), filepath.Join(dir, "coordinator"))
	server := pgtest.Start(t, "max_prepared_transactions = 0")
	expectRows(ctx, t, server, "postgres", "SHOW max_prepared_transactions", "0")
	for _, s := range []struct{ service, table, rows string }{
		{"customers", "account", "(1, 100), (2, 0), (3, 100), (4, 100)"},
		{"merchants", "account", "(1, 0)"},
		{"stock", "item", "(1, 1)"},
		{"seats", "seat", "('12A'), ('12B')"},
		{"ledger", "wallet", "(1), (2)"},
		{"wallets", "wallet_entry", ""},
		{"warehouse", "stock", "(1, 7, 3)"},
		{"coupons", "coupon", "('X7', 50, 99999999999), ('old', 50, 1)"},
	} {
		schema, operations := reservationRecipe(t, s.table)
		expectRows(ctx, t, server, "postgres", "CREATE DATABASE "+s.service, "")
		rows := "INSERT INTO " + s.table + " VALUES " + s.rows
		if s.service == "wallets" {
			rows = "INSERT INTO wallet VALUES (1, 10, NULL, 100)"
		}
		expectRows(ctx, t, server, s.service, schema+rows, "")
		startDeclaredAgent(t, dir, "postgres", s.service, server.DSN(s.service), operations, proc.URL)
	}
	registered(ctx, t, proc, []string{"customers", "merchants", "stock", "seats", "ledger", "wallets", "warehouse", "coupons"})
	client, err := assent.New(assent.Config{Endpoints: []string{proc.URL}})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	commits := func(t *testing.T, ops ...assent.Operation) *assent.Transaction {
		t.Helper()
		done, err := client.Submit(ctx, assent.Submission{Operations: ops, Completed: true})
		if err != nil {
			t.Fatal(err)
		}
		return done
	}
	refuses := func(t *testing.T, message string, ops ...assent.Operation) {
		t.Helper()
		_, err := client.Submit(ctx, assent.Submission{Operations: ops, Completed: true})
		var aborted *assent.AbortedError
		if !errors.As(err, &aborted) || aborted.Reason != "VOTED_NO" || !strings.Contains(aborted.Message, message) {
			t.Fatalf("error = %v, want the refusal %q", err, message)
		}
	}
	reads := func(t *testing.T, op assent.Operation, want recipeRow) {
		t.Helper()
		if got, err := recipeRowOf(commits(t, op).Branches[0]); err != nil || got != want {
			t.Errorf("%s at %s = %+v, %v; want %+v", op.Payload, op.Service, got, err, want)
		}
	}
	debit := func(account int) assent.Operation {
		return declaredCall("customers", `{"op":"debit","account":%d,"amount":30}`, account)
	}
	balance := func(service string, account int) assent.Operation {
		return declaredCall(service, `{"op":"balance","account":%d}`, account)
	}
	book := func(seat, guest string) assent.Operation {
		return declaredCall("seats", `{"op":"book","seat":%q,"guest":%q}`, seat, guest)
	}
	// unpaid adds a payment that is refused only after op has reserved, so that its cancel must run.
	unpaid := func(op assent.Operation) []assent.Operation {
		payment := debit(2)
		op.Name, payment.After = "first", []string{"first"}
		return []assent.Operation{op, payment}
	}

	checkExamples := func(t *testing.T, service, table string) {
		t.Helper()
		_, operations := reservationRecipe(t, table)
		if strings.Count(operations, "example:") != strings.Count(operations, "params:") {
			t.Errorf("an operation on %s has no example", table)
		}
		file := filepath.Join(t.TempDir(), "operations.yaml")
		replaceFile(t, file, operations)
		want := map[string]string{"account": `SET "balance" = "balance" - $1`}[table] // what was derived
		command(ctx, t, build(t), cmp.Or(want, "valid"), "agent", "postgres", "--check", "--strict", "--dsn", server.DSN(service), "--operations", file)
	}
	checkExamples(t, "customers", "account")
	checkExamples(t, "stock", "item")
	checkExamples(t, "seats", "seat")

	t.Run("account", func(t *testing.T) {
		post(ctx, t, proc, "/v1/transactions", blocks(t, reservationsGuide, "json", "debit")[0])
		refuses(t, "insufficient balance", unpaid(declaredCall("merchants", `{"op":"credit","account":1,"amount":30}`))...)
		payment, unknown := debit(1), declaredCall("merchants", `{"op":"credit","account":9,"amount":30}`)
		payment.Name, unknown.After = "first", []string{"first"}
		refuses(t, "no such account", payment, unknown)
		reads(t, balance("customers", 1), recipeRow{Balance: 70})
		reads(t, balance("merchants", 1), recipeRow{Balance: 30})
	})
	t.Run("ledger", func(t *testing.T) {
		commits(t, declaredCall("ledger", `{"op":"deposit","amount":100}`), ledgerEntry("credit", 1, 100))
		checkExamples(t, "ledger", "wallet")
		commits(t, ledgerEntry("debit", 1, 30), ledgerEntry("credit", 2, 20), ledgerEntry("credit", 2, 10))
		refuses(t, "insufficient funds", ledgerEntry("debit", 1, 71), ledgerEntry("credit", 2, 71))
		refuses(t, "do not add up to zero", ledgerEntry("debit", 1, 1), ledgerEntry("credit", 2, 2))
		refuses(t, "foreign key", ledgerEntry("debit", 1, 1), ledgerEntry("credit", 9, 1))
		reads(t, declaredCall("ledger", `{"op":"balance","wallet":1}`), recipeRow{Balance: 70})
	})
	t.Run("wallet", func(t *testing.T) {
		const pay = `{"op":"pay","id":1,"tenant":%d,"amount":30}`
		checkExamples(t, "wallets", "wallet_entry")
		refuses(t, "insufficient balance", unpaid(declaredCall("wallets", pay, 10))...)
		refuses(t, "condition on tenant", declaredCall("wallets", pay, 20))
		commits(t, declaredCall("wallets", pay, 10), declaredCall("wallets", `{"op":"top_up","id":1,"amount":5}`))
		expectRows(ctx, t, server, "wallets", "SELECT cents - (SELECT sum(cents) FROM wallet_entry) || ' ' || cents FROM wallet", "100 75")
	})
	t.Run("allocated", func(t *testing.T) {
		allocate := declaredCall("warehouse", `{"op":"allocate","warehouse":1,"item":7,"amount":2}`)
		refuses(t, "insufficient balance", unpaid(allocate)...)
		commits(t, allocate)
		refuses(t, "would exceed its limit", allocate)
		commits(t, declaredCall("warehouse", `{"op":"deliver","warehouse":1,"item":7,"amount":1}`))
		commits(t, allocate)
		for range 2 {
			post(ctx, t, proc, "/v1/transactions", blocks(t, reservationsGuide, "json", "cancellation")[0])
		}
		if err := proc.Settled(ctx); err != nil {
			t.Fatal(err)
		}
		commits(t, allocate)
		expectRows(ctx, t, server, "warehouse", "SELECT allocated FROM stock", "4")
	})
	t.Run("coupon", func(t *testing.T) {
		_, edited := reservationRecipe(t, "coupon")
		printed := regexp.MustCompile(`(?m)^ *# Added:\n(?: *example: .*\n|(?:.*\n){3})`).ReplaceAllString(edited, "")
		file := filepath.Join(t.TempDir(), "operations.yaml")
		replaceFile(t, file, "operations: {spend: {take: coupon.cents, by: code}}")
		command(ctx, t, build(t), printed, "agent", "postgres", "--check", "--dsn", server.DSN("coupons"), "--operations", file)
		checkExamples(t, "coupons", "coupon")
		const spend = `{"op":"spend","code":%q,"amount":30}`
		refuses(t, "has expired", declaredCall("coupons", spend, "old"))
		refuses(t, "insufficient balance", unpaid(declaredCall("coupons", spend, "X7"))...)
		commits(t, declaredCall("coupons", spend, "X7"))
		expectRows(ctx, t, server, "coupons", "SELECT sum(cents) FROM coupon", "70")
	})
	t.Run("sale", func(t *testing.T) {
		const buy = `{"op":"buy","item":1,"buyer":%d}`
		stock := declaredCall("stock", `{"op":"stock","item":1}`)
		refuses(t, "insufficient balance", unpaid(declaredCall("stock", buy, 2))...)
		reads(t, stock, recipeRow{Available: 1})
		commits(t, declaredCall("stock", buy, 3), debit(3))
		refuses(t, "insufficient available", declaredCall("stock", buy, 3), debit(3))
		reads(t, stock, recipeRow{})
		reads(t, balance("customers", 3), recipeRow{Balance: 70})
		expectRows(ctx, t, server, "stock", "SELECT buyer FROM sale", "3")
	})
	t.Run("seats", func(t *testing.T) {
		refuses(t, "insufficient balance", unpaid(book("12A", "first"))...)
		commits(t, book("12A", "second"), debit(4))
		refuses(t, "the seat is taken", book("12A", "third"), debit(4))
		reads(t, balance("customers", 4), recipeRow{Balance: 70})
		expectRows(ctx, t, server, "seats", "SELECT guest FROM seat WHERE name = '12A' AND paid", "second")
	})
	t.Run("failing confirm", func(t *testing.T) {
		// The confirm changes no row. A rehearsal ignores its expectation, so the branch votes yes.
		expectRows(ctx, t, server, "seats", "CREATE RULE never_paid AS ON UPDATE TO seat WHERE NEW.paid DO INSTEAD NOTHING", "")
		if _, err := client.Submit(ctx, assent.Submission{Operations: []assent.Operation{book("12B", "fourth"), debit(4)}}); err != nil {
			t.Fatal(err)
		}
		testkit.EventuallyContext(ctx, t, func() error {
			if found, err := proc.Get(ctx, "/v1/findings"); err != nil || !strings.Contains(string(found), "expected 1 rows") {
				return errors.Join(fmt.Errorf("no finding names the cause: %s", found), err)
			}
			return nil
		})
		status, _ := exec.CommandContext(ctx, build(t), "status", "--url", proc.URL).CombinedOutput() // findings change the exit code
		t.Logf("%s", status)
		for _, want := range []string{"seats", "confirm", "expected 1 rows"} {
			if !strings.Contains(string(status), want) {
				t.Errorf("the status lacks %q", want)
			}
		}
		expectRows(ctx, t, server, "seats", "DROP RULE never_paid ON seat", "")
		command(ctx, t, build(t), "", "service", "wake", "seats", "--url", proc.URL)
		if err := proc.Settled(ctx); err != nil {
			t.Fatal(err)
		}
		expectRows(ctx, t, server, "seats", "SELECT guest FROM seat WHERE name = '12B' AND paid", "fourth")
	})
}

// reservationRecipe returns the schema and the operations file of the manual's recipe for a table.
func reservationRecipe(t *testing.T, table string) (schema, operations string) {
	t.Helper()
	holds := map[string]string{
		"account": "account.balance", "item": "item.available", "seat": "seat/{", "wallet": "wallet/{",
		"wallet_entry": "wallet_entry", "stock": "stock.allocated", "coupon": "coupon/{",
	}[table]
	creates := cmp.Or(map[string]string{"wallet": "entry"}[table], table) // two recipes have a wallet
	page := reservationsGuide
	if table == "seat" || table == "coupon" || table == "wallet" {
		page = "docs/reference/custom-reservations.md"
	}
	return blocks(t, page, "sql", "CREATE TABLE "+creates)[0], blocks(t, page, "yaml", holds)[0]
}

// startDeclaredAgent starts an agent with an operations file, and kills it when the test ends.
func startDeclaredAgent(t *testing.T, dir, kind, service, dsn, operations, coordinator string) *child {
	t.Helper()
	address := porttest.Address(t)
	name := filepath.Join(dir, service+"-"+strings.TrimPrefix(address, "127.0.0.1:"))
	replaceFile(t, name+".yaml", operations)
	agent := &child{
		log:  name + ".log",
		env:  []string{"ASSENT_AGENT_DSN=" + dsn},
		args: []string{"agent", kind, "--service", service, "--listen", address, "--coordinator", coordinator, "--operations", name + ".yaml"},
	}
	if kind == "mysql" && strings.Contains(operations, "statements") { // reservations need no level
		agent.args = append(agent.args, "--isolation", "read committed")
	}
	agent.start(t, build(t))
	t.Cleanup(func() {
		if agent.kill(); t.Failed() {
			log := contentOf(t, agent.log)
			t.Logf("%s at %s:\n%s", service, address, log[max(0, len(log)-2000):])
		}
	})
	return agent
}

func declaredCall(service, payload string, args ...any) assent.Operation {
	return assent.Operation{Service: service, Payload: json.RawMessage(fmt.Sprintf(payload, args...))}
}

func ledgerEntry(op string, wallet, amount int) assent.Operation {
	return declaredCall("ledger", `{"op":%q,"wallet":%d,"amount":%d}`, op, wallet, amount)
}

// recipeRow is the result of the guide's operations balance and stock.
type recipeRow struct{ Balance, Available int }

func recipeRowOf(b assent.Branch) (recipeRow, error) {
	var result struct{ Statements []struct{ Rows []recipeRow } }
	if len(b.RawResults) != 1 || json.Unmarshal(b.RawResults[0], &result) != nil || len(result.Statements) != 1 || len(result.Statements[0].Rows) != 1 {
		return recipeRow{}, fmt.Errorf("results of %s = %s, want one row", b.Service, b.RawResults)
	}
	return result.Statements[0].Rows[0], nil
}

type sqlServer interface {
	Query(ctx context.Context, database string, statements ...string) (string, error)
}

func expectRows(ctx context.Context, t *testing.T, server sqlServer, database, statement, want string) {
	t.Helper()
	if got, err := server.Query(ctx, database, statement); err != nil || got != want {
		t.Fatalf("%s = %q, %v; want %q", statement, got, err, want)
	}
}
