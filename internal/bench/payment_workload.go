package bench

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// The participants of a payment, in the order that amount implies.
const (
	merchants = iota
	customers
)

// overdraft is how far below zero a balance may fall. Accounts start empty, and no run gets near it.
const overdraft = 1_000_000_000

// paymentOperations holds the declarations of each form. Statements and reservations record the transfer, as the loop does.
// Placeholders are numbered in the order in which they appear, so that MySQL can use the same args.
var paymentOperations = map[string]string{
	FormChanges: `
  debit_changes: {take: ACCOUNT.balance, by: {account: id}, min: -OVERDRAFT}
  credit_changes: {give: ACCOUNT.balance, by: {account: id}}`,
	FormStatements: `
  debit_statements:
    params: {account: integer, amount: {type: integer, min: 1}, id: string}
    locks: ["account/{account}"]
    statements:
      - {sql: "UPDATE ACCOUNT SET balance = balance - $1 WHERE id = $2 AND balance + OVERDRAFT >= $3",
         args: [amount, account, amount], expect: {rows: 1}}
      - {sql: "INSERT INTO TRANSFER (id) VALUES ($1)", args: [id]}
  credit_statements:
    params: {account: integer, amount: {type: integer, min: 1}, id: string}
    locks: ["account/{account}"]
    statements:
      - {sql: "UPDATE ACCOUNT SET balance = balance + $1 WHERE id = $2", args: [amount, account], expect: {rows: 1}}
      - {sql: "INSERT INTO TRANSFER (id) VALUES ($1)", args: [id]}`,
	FormReservations: `
  debit_reservations:
    params: {account: integer, amount: {type: integer, min: 1}, id: string}
    locks: [{key: "account/{account}", mode: commute}]
    reserve:
      - sql: "UPDATE ACCOUNT SET balance = balance - $1, held = held + $2 WHERE id = $3 AND balance + OVERDRAFT >= $4"
        args: [amount, amount, account, amount]
        expect: {rows: 1}
    confirm:
      - {sql: "UPDATE ACCOUNT SET held = held - $1 WHERE id = $2", args: [amount, account], expect: {rows: 1}}
      - {sql: "INSERT INTO TRANSFER (id) VALUES ($1)", args: [id]}
    cancel:
      - {sql: "UPDATE ACCOUNT SET balance = balance + $1, held = held - $2 WHERE id = $3",
         args: [amount, amount, account], expect: {rows: 1}}
  credit_reservations:
    params: {account: integer, amount: {type: integer, min: 1}, id: string}
    locks: [{key: "account/{account}", mode: commute}]
    reserve:
      - {sql: "SELECT 1 FROM ACCOUNT WHERE id = $1", args: [account], expect: {rows: 1}}
    confirm:
      - {sql: "UPDATE ACCOUNT SET balance = balance + $1 WHERE id = $2", args: [amount, account], expect: {rows: 1}}
      - {sql: "INSERT INTO TRANSFER (id) VALUES ($1)", args: [id]}`,
}

// readOperation is refused if the balance is lower than the reader knows it to be.
const readOperation = `
  read:
    params: {account: integer, amount: integer}
    locks: [{key: "account/{account}", mode: shared}]
    statements:
      - {sql: "SELECT balance FROM ACCOUNT WHERE id = $1 AND balance >= $2", args: [account, amount], expect: {rows: 1}}`

var numberedPlaceholder = regexp.MustCompile(`\$\d`)

// paymentWorkload adds declared operations and held amounts to the workload of PostgreSQL or MySQL.
type paymentWorkload struct {
	workload
	cfg         *PaymentsConfig
	agents      *agentProcesses
	tablePrefix string
	exec        func(ctx context.Context, branch int, statement string, args ...any) error
	scan        func(ctx context.Context, branch int, query string, result any) error
}

func newPaymentWorkload(cfg *PaymentsConfig) *paymentWorkload {
	if cfg.Agent == "mysql" {
		w := &bankWorkload{cfg: cfg.Config}
		return &paymentWorkload{
			workload: w, cfg: cfg, agents: &w.agentProcesses,
			exec: func(ctx context.Context, branch int, statement string, args ...any) error {
				_, err := w.banks[branch].(*mysqlBank).db.ExecContext(ctx, statement, args...)
				return err
			},
			scan: func(ctx context.Context, branch int, query string, result any) error {
				return w.banks[branch].(*mysqlBank).db.QueryRowContext(ctx, query).Scan(result)
			},
		}
	}
	w := &postgresWorkload{cfg: cfg.Config, onlyBalances: changesOnlyBalances(cfg.Forms[0])}
	return &paymentWorkload{
		workload: w, cfg: cfg, agents: &w.agentProcesses, tablePrefix: benchSchema + "_",
		exec: func(ctx context.Context, branch int, statement string, args ...any) error {
			_, err := w.pools[branch].Exec(ctx, statement, args...)
			return err
		},
		scan: func(ctx context.Context, branch int, query string, result any) error {
			return w.pools[branch].QueryRow(ctx, query).Scan(result)
		},
	}
}

// inDialect fills in the names of the tables and the overdraft, and adapts the placeholders.
func (w *paymentWorkload) inDialect(text string) string {
	if w.cfg.Agent == "mysql" {
		text = numberedPlaceholder.ReplaceAllString(text, "?")
	}
	return strings.NewReplacer("ACCOUNT", w.tablePrefix+"account", "TRANSFER", w.tablePrefix+"transfer",
		"OVERDRAFT", fmt.Sprint(overdraft)).Replace(text)
}

func (w *paymentWorkload) setUp(ctx context.Context, dir string) ([]string, error) {
	operations := "operations:"
	for _, form := range w.cfg.Forms {
		operations += paymentOperations[form]
	}
	if w.cfg.ReadEvery > 0 {
		operations += readOperation
	}
	file := filepath.Join(dir, "operations.yaml")
	if err := os.WriteFile(file, []byte(w.inDialect(operations)+"\n"), 0o600); err != nil {
		return nil, err
	}
	// With fewer calls in flight than clients, a delay would measure only that limit.
	w.agents.flags = []string{"--operations", file, "--max-in-flight", fmt.Sprint(max(w.cfg.Concurrency, 64))}
	w.agents.delay = w.cfg.Delay
	serveFlags, err := w.workload.setUp(ctx, dir)
	if err != nil {
		return nil, err
	}
	for i := range w.cfg.DSNs {
		if err := w.exec(ctx, i, w.inDialect(`ALTER TABLE ACCOUNT ADD COLUMN held bigint NOT NULL DEFAULT 0`)); err != nil {
			return nil, fmt.Errorf("database %d: %w", i+1, err)
		}
	}
	return serveFlags, nil
}

// audit also checks that nothing is left reserved.
func (w *paymentWorkload) audit(ctx context.Context, transactions int) error {
	if err := w.workload.audit(ctx, transactions); err != nil {
		return err
	}
	query := w.inDialect(`SELECT (SELECT count(*) FROM ACCOUNT WHERE held <> 0) + (SELECT count(*) ` +
		`FROM assent_outcome WHERE state = 'prepared')`)
	return auditEventually(ctx, func() error {
		for i := range w.cfg.DSNs {
			var left int
			if err := w.scan(ctx, i, query, &left); err != nil {
				return err
			}
			if left > 0 {
				return fmt.Errorf("database %d has %d held amounts and open reservations", i+1, left)
			}
		}
		return nil
	})
}
