package bench

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/go-sql-driver/mysql"

	"github.com/assent-tx/assent/internal/agent"
)

// maxMySQLSessions limits the connections of the loop, and of the agent, to each database. Two databases then
// fit on a server with the default max_connections.
const maxMySQLSessions = 32

// mysqlBank is a database of its own on a MySQL or MariaDB server.
type mysqlBank struct {
	db       *sql.DB
	name     string
	dsn      string // for the agent
	sessions int
}

func openMySQL(ctx context.Context, dsn string, index, clients int) (bank, error) {
	cfg, err := mysqlConfig(dsn)
	if err != nil {
		return nil, err
	}
	k := &mysqlBank{name: benchSchema + "_" + strconv.Itoa(index+1), sessions: min(clients, maxMySQLSessions)}
	cfg.DBName = k.name
	k.dsn = cfg.FormatDSN()
	cfg.MultiStatements = true
	if err := k.recreate(ctx, cfg.Clone()); err != nil {
		return nil, err
	}
	connector, err := mysql.NewConnector(cfg)
	if err != nil {
		return nil, err
	}
	k.db = sql.OpenDB(readCommitted{connector})
	k.db.SetMaxOpenConns(k.sessions)
	k.db.SetMaxIdleConns(k.sessions)
	return k, nil
}

// mysqlConfig reads a URL or a DSN of the Go driver. Its errors never contain the password.
func mysqlConfig(dsn string) (*mysql.Config, error) {
	dsn = agent.CleanDSN(dsn)
	if !strings.Contains(dsn, "://") {
		cfg, err := mysql.ParseDSN(dsn)
		if err != nil {
			return nil, errors.New("the DSN is not valid: use mysql://user:password@host:3306, or user:password@tcp(host:3306)/")
		}
		return cfg, nil
	}
	u, err := plainURL(dsn, "3306", "mysql", "mariadb")
	if err != nil {
		return nil, err
	}
	cfg := mysql.NewConfig()
	cfg.User, cfg.Passwd, cfg.Net, cfg.Addr = u.User, u.Password, "tcp", u.Hosts[0]
	return cfg, nil
}

// readCommitted gives the loop's sessions the isolation level that the agent is started with.
type readCommitted struct{ driver.Connector }

// Connect implements driver.Connector.
func (c readCommitted) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	if _, err := conn.(driver.ExecerContext).ExecContext(ctx, "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED", nil); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return conn, nil
}

// recreate replaces the whole database, because the agent's tables bind it to the previous run's coordinator.
func (k *mysqlBank) recreate(ctx context.Context, cfg *mysql.Config) error {
	cfg.DBName = ""
	connector, err := mysql.NewConnector(cfg)
	if err != nil {
		return err
	}
	db := sql.OpenDB(connector)
	defer db.Close()
	accounts := make([]string, benchAccounts)
	for i := range accounts {
		accounts[i] = fmt.Sprintf("(%d,0)", i+1)
	}
	_, err = db.ExecContext(ctx, fmt.Sprintf(`SET SESSION lock_wait_timeout = 10, innodb_lock_wait_timeout = 10;
		DROP DATABASE IF EXISTS %[1]s; CREATE DATABASE %[1]s; USE %[1]s;
		CREATE TABLE account (id int PRIMARY KEY, balance bigint NOT NULL) ENGINE=InnoDB;
		CREATE TABLE transfer (id varbinary(64) PRIMARY KEY) ENGINE=InnoDB;
		INSERT INTO account VALUES %[2]s`, k.name, strings.Join(accounts, ",")))
	if failed, ok := errors.AsType[*mysql.MySQLError](err); ok && failed.Number == 1205 {
		return fmt.Errorf("recreate %s: %w; an interrupted run may have left prepared branches: "+
			"list them with XA RECOVER, and roll them back", k.name, err)
	}
	if err != nil {
		return fmt.Errorf("recreate %s: %w", k.name, err)
	}
	return nil
}

func (k *mysqlBank) agent() (string, []string) {
	return k.dsn, []string{"--isolation", "read committed", "--max-connections", strconv.Itoa(k.sessions + 4)}
}

func (*mysqlBank) payload(dst *strings.Builder, id string, account, amount int) {
	fmt.Fprintf(dst, `{"statements":[{"sql":"UPDATE account SET balance = balance + ? WHERE id = ?","args":[%d,%d],"expect":{"rows":1}},`+
		`{"sql":"INSERT INTO transfer (id) VALUES (?)","args":[%q]}]}`, amount, account, id)
}

func (k *mysqlBank) connect(ctx context.Context) (bankSession, error) {
	conn, err := k.db.Conn(ctx)
	if err != nil {
		return nil, err
	}
	return &mysqlSession{conn: conn, database: k.name}, nil
}

// mysqlSession keeps its connection until the branch ends, which XA requires.
type mysqlSession struct {
	conn     *sql.Conn
	database string
	xid      string // empty unless the branch is prepared
}

func (s *mysqlSession) prepare(ctx context.Context, id string, account, amount int) error {
	xid := "'" + id + "','" + s.database + "'"
	_, err := s.conn.ExecContext(ctx, fmt.Sprintf(
		`XA START %[1]s; UPDATE account SET balance = balance + %[2]d WHERE id = %[3]d; `+
			`INSERT INTO transfer (id) VALUES ('%[4]s'); XA END %[1]s; XA PREPARE %[1]s`,
		xid, amount, account, id))
	if err == nil {
		s.xid = xid
	}
	return err
}

func (s *mysqlSession) finish(ctx context.Context, commit bool) error {
	if s.xid == "" { // closing the connection rolls back whatever it has begun
		_ = s.conn.Raw(func(any) error { return driver.ErrBadConn })
		return nil
	}
	verb := "XA ROLLBACK "
	if commit {
		verb = "XA COMMIT "
	}
	_, err := s.conn.ExecContext(ctx, verb+s.xid)
	return errors.Join(err, s.conn.Close())
}

// read finds prepared branches by their rows, because XA RECOVER also lists those of other databases.
func (k *mysqlBank) read(ctx context.Context) (transfers []string, balance int, err error) {
	tx, err := k.db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadUncommitted, ReadOnly: true})
	if err != nil {
		return nil, 0, err
	}
	var written int
	if err := errors.Join(tx.QueryRowContext(ctx, `SELECT count(*) FROM transfer`).Scan(&written), tx.Rollback()); err != nil {
		return nil, 0, err
	}
	if err := k.db.QueryRowContext(ctx, `SELECT sum(balance) FROM account`).Scan(&balance); err != nil {
		return nil, 0, err
	}
	rows, err := k.db.QueryContext(ctx, `SELECT id FROM transfer`)
	if err != nil {
		return nil, 0, err
	}
	defer rows.Close()
	for rows.Next() {
		var id string
		if err := rows.Scan(&id); err != nil {
			return nil, 0, err
		}
		transfers = append(transfers, id)
	}
	if err := rows.Err(); err != nil {
		return nil, 0, err
	}
	if written > len(transfers) {
		return nil, 0, fmt.Errorf("%d branches are not finished", written-len(transfers))
	}
	return transfers, balance, nil
}

func (k *mysqlBank) close() { _ = k.db.Close() }
