package shop

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/assent-tx/assent/internal/testbed/localserver"
)

// sqlDatabase is the client of PostgreSQL or MySQL. The shop's tables are in the schema "shop". Each account
// counts its orders, and the counter numbers the rows of the table "entry".
type sqlDatabase struct {
	db            *sql.DB
	dsnFormat     string
	placeholders  *strings.Replacer // from $1 and $2, which the statements use in that order
	listPrepared  string
	preparedNames int // the column of listPrepared that names a transaction
}

func configurePostgreSQL(_ context.Context, o localserver.Options) (*localserver.Server, error) {
	s, err := localserver.NewPostgreSQL(o)
	if err == nil {
		s.Command = append(s.Command, "-c", "max_prepared_transactions=200", "-c", "shared_buffers=32MB")
	}
	return s, err
}

func connectPostgreSQL(address string) (client, error) {
	d := &sqlDatabase{
		dsnFormat: "postgres://postgres@%s/postgres?sslmode=disable", placeholders: strings.NewReplacer(),
		listPrepared: "SELECT gid FROM pg_prepared_xacts",
	}
	config, err := pgx.ParseConfig(d.dsn(address))
	if err != nil {
		return nil, err
	}
	d.db = stdlib.OpenDB(*config)
	d.db.SetMaxIdleConns(0) // a connection would not survive a kill
	return d, nil
}

func connectMySQL(address string) (client, error) {
	config := mysql.NewConfig()
	config.User, config.Addr, config.Logger = "root", address, &mysql.NopLogger{}
	connector, err := mysql.NewConnector(config)
	if err != nil {
		return nil, err
	}
	d := &sqlDatabase{ // without TLS, which MySQL offers by default, so that a test's proxy can read the statements
		db: sql.OpenDB(connector), dsnFormat: "mysql://root@%s/shop?tls=false", placeholders: strings.NewReplacer("$1", "?", "$2", "?"),
		listPrepared: "XA RECOVER", preparedNames: 3,
	}
	d.db.SetMaxIdleConns(0) // as above
	return d, nil
}

func (d *sqlDatabase) ping(ctx context.Context) error { return d.db.PingContext(ctx) }
func (d *sqlDatabase) dsn(address string) string      { return fmt.Sprintf(d.dsnFormat, address) }
func (d *sqlDatabase) close()                         { _ = d.db.Close() }

func (d *sqlDatabase) create(ctx context.Context, customers int) error {
	accounts := make([]string, customers)
	for i := range accounts {
		accounts[i] = fmt.Sprintf("(%d, %d, 0)", i, openingBalance)
	}
	for _, statement := range []string{
		"CREATE SCHEMA shop",
		"CREATE TABLE shop.account (customer int PRIMARY KEY, balance bigint NOT NULL CHECK (balance >= 0), orders int NOT NULL)",
		"CREATE TABLE shop.entry (customer int, number int, id varchar(36) NOT NULL, PRIMARY KEY (customer, number))",
		"INSERT INTO shop.account VALUES " + strings.Join(accounts, ", "),
	} {
		if _, err := d.db.ExecContext(ctx, statement); err != nil {
			return err
		}
	}
	return nil
}

// The statements of an order.
const (
	updateAccount = "UPDATE shop.account SET balance = balance + $1, orders = orders + 1 WHERE customer = $2"
	insertEntry   = "INSERT INTO shop.entry SELECT customer, orders, $1 FROM shop.account WHERE customer = $2"
)

// operationsFile declares an order for PostgreSQL, with and without a reservation. Its lock is exclusive in both,
// because entries are numbered.
const operationsFile = `operations:
  order:` + orderDeclaration + `
    statements:` + orderStatements + `
  reserve_order:` + orderDeclaration + `
    reserve:
      - {sql: "SELECT 1 FROM shop.account WHERE balance + $1 >= 0 AND customer = $2", args: [change, customer], expect: {rows: 1}}
    confirm:` + orderStatements + "\n"

const (
	orderDeclaration = `
    params: {id: string, customer: integer, change: integer}
    locks: ["customer/{customer}"]`
	orderStatements = `
      - {sql: "` + updateAccount + `", args: [change, customer], expect: {rows: 1}}
      - {sql: "` + insertEntry + `", args: [id, customer], expect: {rows: 1}}`
)

func (d *sqlDatabase) payload(id string, customer int, change int64) any {
	statement := func(text string, args ...any) any {
		return map[string]any{"sql": d.placeholders.Replace(text), "args": args, "expect": map[string]int{"rows": 1}}
	}
	return map[string]any{"statements": []any{
		statement(updateAccount, change, customer),
		statement(insertEntry, id, customer),
	}}
}

func (d *sqlDatabase) read(ctx context.Context, customers int) (*Book, error) {
	book := &Book{Accounts: make([]Account, customers)}
	var customer int
	var balance int64
	var id string
	prepared := []any{new(any), new(any), new(any), new(any)}[:d.preparedNames+1]
	prepared[d.preparedNames] = &id
	return book, errors.Join(
		d.each(ctx, "SELECT customer, balance FROM shop.account", []any{&customer, &balance}, func() {
			book.Accounts[customer].Balance = balance
		}),
		d.each(ctx, "SELECT customer, id FROM shop.entry ORDER BY customer, number", []any{&customer, &id}, func() {
			book.Accounts[customer].Orders = append(book.Accounts[customer].Orders, id)
		}),
		d.each(ctx, d.listPrepared, prepared, func() { book.Pending = append(book.Pending, id) }),
	)
}

// each scans each row of a query into columns, and calls f.
func (d *sqlDatabase) each(ctx context.Context, query string, columns []any, f func()) error {
	rows, err := d.db.QueryContext(ctx, query)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		if err := rows.Scan(columns...); err != nil {
			return err
		}
		f()
	}
	return rows.Err()
}
