package ledger

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/assent-tx/assent/participant"
)

// Posting is the payload that debits or credits one account as part of a transfer. Its result is
// {"account":…,"balance":…}, where the balance includes the branch's own changes.
type Posting struct {
	Transfer string `json:"transfer"` // ID of the transfer, unique within the ledger
	Account  int64  `json:"account"`
	Amount   int64  `json:"amount"` // negative for a debit, which is refused if the balance is too low
}

// Operation is the payload of every operation other than a posting:
//
//	{"op":"read","account":7}            result {"account":7,"balance":100}
//	{"op":"append","key":"k","value":5}  result null
//	{"op":"list","key":"k"}              result {"key":"k","values":[3,5]}
//
// {"op":"debit","account":7,"amount":30} and its opposite, "credit", are postings with an op, so that their
// locks can be declared. Their amount is positive, and they need no transfer.
//
// Reads see committed data and their own branch's earlier writes. A list that was never appended to is
// empty.
type Operation struct {
	Op      string `json:"op"`
	Account int64  `json:"account,omitempty"`
	Key     string `json:"key,omitempty"`
	Value   int64  `json:"value,omitempty"`
}

// Balance is the result of a posting and of a read.
type Balance struct {
	Account int64 `json:"account"`
	Balance int64 `json:"balance"`
}

// List is the result of a list operation.
type List struct {
	Key    string  `json:"key"`
	Values []int64 `json:"values"` // in the order in which they were appended
}

// payload is the union of Posting and Operation.
type payload struct {
	Operation
	Transfer string `json:"transfer"`
	Amount   int64  `json:"amount"`
}

func parse(op json.RawMessage) (*payload, error) {
	var p payload
	if err := json.Unmarshal(op, &p); err != nil {
		return nil, participant.No("invalid operation: " + err.Error())
	}
	var bad string
	switch p.Op {
	case "":
		if p.Transfer == "" || p.Amount == 0 {
			bad = "invalid posting: transfer, account and amount are required"
		}
	case "debit", "credit":
		if p.Amount <= 0 {
			bad = p.Op + " needs a positive amount"
		}
		if p.Op == "debit" {
			p.Amount = -p.Amount
		}
		p.Op = "" // from here on, an ordinary posting
	case "read":
	case "append", "list":
		if p.Key == "" {
			bad = p.Op + " needs a key"
		}
	default:
		bad = fmt.Sprintf("unknown op %q", p.Op)
	}
	if bad != "" {
		return nil, participant.No(bad)
	}
	return &p, nil
}

func (p *payload) writes() bool { return p.Op == "" || p.Op == "append" }

// Prepare implements participant.Handler. It reserves the branch's writes.
func (l *Ledger) Prepare(ctx context.Context, tx *sql.Tx, b participant.Branch) ([]json.RawMessage, error) {
	var results []json.RawMessage
	writes := false
	for n, op := range b.Operations {
		p, err := parse(op)
		if err != nil {
			return nil, err
		}
		writes = writes || p.writes()
		if n < b.Executed {
			continue
		}
		result, err := l.do(ctx, tx, b, n, p)
		if err != nil {
			return nil, err
		}
		results = append(results, result)
	}
	if !writes {
		return results, participant.ReadOnly
	}
	return results, nil
}

// Execute implements participant.Executor.
func (l *Ledger) Execute(ctx context.Context, tx *sql.Tx, b participant.Branch) (json.RawMessage, error) {
	p, err := parse(b.Operations[b.Executed])
	if err != nil {
		return nil, err
	}
	return l.do(ctx, tx, b, b.Executed, p)
}

// do executes operation n of the branch: it reserves a write, or performs a read.
func (l *Ledger) do(ctx context.Context, tx *sql.Tx, b participant.Branch, n int, p *payload) (json.RawMessage, error) {
	var result any
	var err error
	switch p.Op {
	case "append":
		_, err = tx.ExecContext(ctx, l.sql(`INSERT INTO pending (txn, branch, n, list, value) VALUES (?1, ?2, ?3, ?4, ?5)`),
			b.Transaction, b.Number, n, p.Key, p.Value)
	case "list":
		result, err = l.list(ctx, tx, b, p.Key)
	case "read":
		result, err = l.read(ctx, tx, b, p.Account)
	default:
		if err = l.post(ctx, tx, b, n, p); err == nil {
			result, err = l.read(ctx, tx, b, p.Account)
		}
	}
	if err != nil {
		return nil, err
	}
	return json.Marshal(result)
}

func (l *Ledger) post(ctx context.Context, tx *sql.Tx, b participant.Branch, n int, p *payload) error {
	if p.Transfer == "" {
		p.Transfer = fmt.Sprintf("%s/%d/%d", b.Transaction, b.Number, n)
	}
	// Commit must not fail, so check now that it will be able to insert the entry.
	var booked bool
	if err := tx.QueryRowContext(ctx,
		l.sql(`SELECT EXISTS (SELECT 1 FROM entry WHERE transfer = ?1) OR EXISTS (SELECT 1 FROM hold WHERE transfer = ?1)`),
		p.Transfer).Scan(&booked); err != nil {
		return err
	}
	if booked {
		return participant.No(fmt.Sprintf("transfer %q is already booked", p.Transfer))
	}
	take := min(p.Amount, 0) // a credit is booked at commit, when it is certain
	res, err := tx.ExecContext(ctx, l.sql(`UPDATE account SET balance = balance + ?1 WHERE id = ?2 AND balance + ?1 >= 0`), take, p.Account)
	if err != nil {
		return err
	}
	if changed, err := res.RowsAffected(); err != nil {
		return err
	} else if changed == 0 {
		return participant.No(fmt.Sprintf("account %d does not exist or does not hold %d", p.Account, -p.Amount))
	}
	_, err = tx.ExecContext(ctx, l.sql(`INSERT INTO hold (txn, branch, n, transfer, account, amount) VALUES (?1, ?2, ?3, ?4, ?5, ?6)`),
		b.Transaction, b.Number, n, p.Transfer, p.Account, p.Amount)
	return err
}

// read returns the account's balance, including the branch's own uncommitted credits.
func (l *Ledger) read(ctx context.Context, tx *sql.Tx, b participant.Branch, account int64) (*Balance, error) {
	r := &Balance{Account: account}
	err := tx.QueryRowContext(ctx,
		l.sql(`SELECT balance + (SELECT COALESCE(SUM(amount), 0) FROM hold WHERE txn = ?1 AND branch = ?2 AND account = ?3 AND amount > 0)
		FROM account WHERE id = ?3`), b.Transaction, b.Number, account).Scan(&r.Balance)
	if errors.Is(err, sql.ErrNoRows) {
		return nil, participant.No(fmt.Sprintf("account %d does not exist", account))
	}
	return r, err
}

// list returns the list's committed elements, followed by those that the branch has appended.
func (l *Ledger) list(ctx context.Context, tx *sql.Tx, b participant.Branch, key string) (*List, error) {
	rows, err := tx.QueryContext(ctx, l.sql(`SELECT 0, n, value FROM element WHERE list = ?1
		UNION ALL SELECT 1, n, value FROM pending WHERE txn = ?2 AND branch = ?3 AND list = ?1 ORDER BY 1, 2`), key, b.Transaction, b.Number)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	r := &List{Key: key, Values: []int64{}}
	for rows.Next() {
		var mine, n, value int64
		if err := rows.Scan(&mine, &n, &value); err != nil {
			return nil, err
		}
		r.Values = append(r.Values, value)
	}
	return r, rows.Err()
}

// Commit implements participant.Handler. It confirms the branch's reservations.
func (l *Ledger) Commit(ctx context.Context, tx *sql.Tx, b participant.Branch) error {
	postings, appends := kinds(b)
	if postings {
		if _, err := tx.ExecContext(ctx, l.sql(`INSERT INTO entry (transfer, txn, account, amount)
			SELECT transfer, txn, account, amount FROM hold WHERE txn = ?1 AND branch = ?2`), b.Transaction, b.Number); err != nil {
			return err
		}
		if err := l.settle(ctx, tx, b, 1); err != nil {
			return err
		}
	}
	if !appends {
		return nil
	}
	// Number the new elements after the list's existing ones, in the order of the branch's operations.
	if _, err := tx.ExecContext(ctx, l.sql(`INSERT INTO element (list, n, value)
		SELECT list, n + 1 + COALESCE((SELECT MAX(e.n) FROM element e WHERE e.list = p.list), 0), value
		FROM pending p WHERE txn = ?1 AND branch = ?2`), b.Transaction, b.Number); err != nil {
		return err
	}
	return l.dropPending(ctx, tx, b)
}

// Rollback implements participant.Handler. It cancels the branch's reservations.
func (l *Ledger) Rollback(ctx context.Context, tx *sql.Tx, b participant.Branch) error {
	postings, appends := kinds(b)
	if postings {
		if err := l.settle(ctx, tx, b, -1); err != nil {
			return err
		}
	}
	if !appends {
		return nil
	}
	return l.dropPending(ctx, tx, b)
}

// kinds reports which kinds of write the branch contains.
func kinds(b participant.Branch) (postings, appends bool) {
	is := func(op string) func(json.RawMessage) bool {
		return func(raw json.RawMessage) bool {
			p, err := parse(raw)
			return err == nil && p.Op == op
		}
	}
	return slices.ContainsFunc(b.Operations, is("")), slices.ContainsFunc(b.Operations, is("append"))
}

func (l *Ledger) dropPending(ctx context.Context, tx *sql.Tx, b participant.Branch) error {
	_, err := tx.ExecContext(ctx, l.sql(`DELETE FROM pending WHERE txn = ?1 AND branch = ?2`), b.Transaction, b.Number)
	return err
}

// settle updates the balances and removes the branch's holds. A commit (sign 1) adds the credits, and a
// rollback (sign -1) refunds the debits.
func (l *Ledger) settle(ctx context.Context, tx *sql.Tx, b participant.Branch, sign int64) error {
	if _, err := tx.ExecContext(ctx, l.sql(`UPDATE account SET balance = balance + h.sum
		FROM (SELECT account, SUM(CASE WHEN amount * ?1 > 0 THEN amount * ?1 ELSE 0 END) AS sum
			FROM hold WHERE txn = ?2 AND branch = ?3 GROUP BY account) AS h
		WHERE account.id = h.account`), sign, b.Transaction, b.Number); err != nil {
		return err
	}
	_, err := tx.ExecContext(ctx, l.sql(`DELETE FROM hold WHERE txn = ?1 AND branch = ?2`), b.Transaction, b.Number)
	return err
}
