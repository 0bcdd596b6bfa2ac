package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// postgresWorkload transfers money between databases. Each database has an agent, which runs in the
// coordinator's process or in its own.
//
// Its floor is a hand-written loop without a coordinator or a log. The loop sends the same statements and
// PREPARE TRANSACTION in one round trip to all databases in parallel, then COMMIT PREPARED in parallel.
type postgresWorkload struct {
	agentSet
	cfg        Config
	operations string // the content of the agents' operations file; optional
	pools      []*pgxpool.Pool
	base       int // transfers that existed at the last reset
	loops      int // transfers made by the floor since then

	onlyBalances bool // transactions record no transfer
}

const benchSchema = "assent_bench"

// benchAccounts is the number of rows that transfers choose from.
const benchAccounts = 10_000

const (
	updateAccount  = `UPDATE assent_bench_account SET balance = balance + $1 WHERE id = $2`
	insertTransfer = `INSERT INTO assent_bench_transfer (id) VALUES ($1)`
)

func (w *postgresWorkload) setUp(ctx context.Context, dir string) ([]string, error) {
	if err := w.cfg.checkDSNs(); err != nil {
		return nil, err
	}
	numbers := map[string]int{} // of the databases, by address and name
	for i, dsn := range w.cfg.DSNs {
		cfg, err := pgxpool.ParseConfig(InSchema(dsn))
		if err != nil {
			return nil, fmt.Errorf("the DSN of database %d is not valid", i+1) // pgx's error may hold the password
		}
		name := fmt.Sprint(cfg.ConnConfig.Host, " ", cfg.ConnConfig.Port, " ", cfg.ConnConfig.Database)
		if earlier, found := numbers[name]; found { // two branches would wait for each other's rows
			return nil, fmt.Errorf("databases %d and %d are the same: name another database in each --dsn", earlier, i+1)
		}
		numbers[name] = i + 1
		cfg.MaxConns = int32(min(w.cfg.Concurrency+2, 80))
		pool, err := pgxpool.NewWithConfig(ctx, cfg)
		if err != nil {
			return nil, err
		}
		w.pools = append(w.pools, pool)
		for _, sql := range []string{
			`DROP SCHEMA IF EXISTS ` + benchSchema + ` CASCADE`,
			`CREATE SCHEMA ` + benchSchema,
			`CREATE TABLE assent_bench_account (id int PRIMARY KEY, balance bigint NOT NULL)`,
			`CREATE TABLE assent_bench_transfer (id text PRIMARY KEY)`,
			fmt.Sprintf(`INSERT INTO assent_bench_account SELECT i, 0 FROM generate_series(1, %d) i`, benchAccounts),
			`ANALYZE assent_bench_account`,
		} {
			if _, err := pool.Exec(ctx, sql); err != nil {
				return nil, fmt.Errorf("database %d: %w", i+1, err)
			}
		}
	}
	flags := []string{"--isolation", "read committed", "--max-connections", w.connections()}
	if w.operations != "" {
		file := filepath.Join(dir, "operations.yaml")
		if err := os.WriteFile(file, []byte(w.operations), 0o600); err != nil {
			return nil, err
		}
		flags = append(flags, "--operations", file)
	}
	for i, dsn := range w.cfg.DSNs {
		w.specs = append(w.specs, agentSpec{"postgres", service(i), InSchema(dsn), flags, w.cfg.separateAgents()})
	}
	return w.serveFlags(dir)
}

func (w *postgresWorkload) connections() string { return strconv.Itoa(min(w.cfg.Concurrency+4, 80)) }

func (w *postgresWorkload) start(ctx context.Context, b *run) error {
	if err := w.startAgents(ctx, b); err != nil {
		return err
	}
	return w.reset(ctx)
}

// InSchema sets the DSN's search_path to the benchmark's schema, so that neither the benchmark nor the
// agent touches anything else in the database.
func InSchema(dsn string) string {
	switch {
	case !strings.Contains(dsn, "://"):
		return dsn + " search_path=" + benchSchema
	case strings.Contains(dsn, "?"):
		return dsn + "&search_path=" + benchSchema
	}
	return dsn + "?search_path=" + benchSchema
}

func (w *postgresWorkload) stop() {
	w.stopAgents()
	for _, p := range w.pools {
		p.Close()
	}
}

func amount(branch int) int { return 1 - 2*(branch%2) } // money leaves one and reaches the other

func (w *postgresWorkload) operation(dst *strings.Builder, branch int, id string) string {
	account := randomAccount()
	fmt.Fprintf(dst, `{"statements":[{"sql":%q,"args":[%d,%d],"expect":{"rows":1}},{"sql":%q,"args":[%q]}]}`,
		updateAccount, amount(branch), account, insertTransfer, id)
	return "accounts/" + strconv.Itoa(account)
}

func (w *postgresWorkload) floor(ctx context.Context, b *run, _ resourceUsage, duration time.Duration) (floor, error) {
	loop, err := b.inParallel(ctx, duration, func(c *client) error { return w.manualTransfer(ctx, "hand-"+c.next()) })
	if err != nil {
		return floor{}, fmt.Errorf("the hand-written loop: %w", err)
	}
	w.loops += len(loop.latencies)
	return floor{txnRate: loop.rate(), callLatencies: loop.latencies}, nil
}

// manualTransfer executes one transfer without a coordinator.
func (w *postgresWorkload) manualTransfer(ctx context.Context, id string) error {
	// The name must be unique in the whole server, which may have several of the databases.
	name := func(branch int) string { return "'" + id + "-" + strconv.Itoa(branch) + "'" }
	return errors.Join(w.onAll(ctx, func(c *pgconn.PgConn, branch int) error {
		p := c.StartPipeline(ctx)
		p.SendQueryParams(`BEGIN`, nil, nil, nil, nil)
		p.SendQueryParams(updateAccount, [][]byte{[]byte(strconv.Itoa(amount(branch))), []byte(strconv.Itoa(randomAccount()))}, nil, nil, nil)
		p.SendQueryParams(insertTransfer, [][]byte{[]byte(id)}, nil, nil, nil)
		p.SendQueryParams(`PREPARE TRANSACTION `+name(branch), nil, nil, nil, nil)
		if err := p.Sync(); err != nil {
			return errors.Join(err, p.Close())
		}
		return finish(p)
	}), w.onAll(ctx, func(c *pgconn.PgConn, branch int) error {
		return c.Exec(ctx, `COMMIT PREPARED `+name(branch)).Close()
	}))
}

func finish(p *pgconn.Pipeline) error {
	for {
		r, err := p.GetResults()
		if err != nil || r == nil {
			return errors.Join(err, p.Close())
		}
		if reader, ok := r.(*pgconn.ResultReader); ok {
			if _, err := reader.Close(); err != nil {
				return errors.Join(err, p.Close())
			}
		}
		if _, ok := r.(*pgconn.PipelineSync); ok {
			return p.Close()
		}
	}
}

// onAll runs work on all databases in parallel.
func (w *postgresWorkload) onAll(ctx context.Context, work func(c *pgconn.PgConn, branch int) error) error {
	errs := make([]error, len(w.pools))
	var wg sync.WaitGroup
	for i, pool := range w.pools {
		wg.Go(func() {
			errs[i] = pool.AcquireFunc(ctx, func(c *pgxpool.Conn) error { return work(c.Conn().PgConn(), i) })
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// reset records the current number of transfers. It deletes nothing, so that the tables grow uniformly.
func (w *postgresWorkload) reset(ctx context.Context) error {
	n, err := w.count(ctx, 0)
	w.base, w.loops = n, 0
	return err
}

func (w *postgresWorkload) count(ctx context.Context, branch int) (n int, err error) {
	return n, w.pools[branch].QueryRow(ctx, `SELECT count(*) FROM assent_bench_transfer`).Scan(&n)
}

// audit checks that every database has exactly the expected transfers, that the balances match them, and
// that no transaction is left prepared. Duplicates are impossible, because a transfer's ID is a primary key.
func (w *postgresWorkload) audit(ctx context.Context, transactions int) error {
	return auditEventually(ctx, func() error {
		for i, pool := range w.pools {
			n, err := w.count(ctx, i)
			if err != nil {
				return err
			}
			if w.onlyBalances {
				n += transactions // the sum of the balances counts them
			}
			if want := w.base + w.loops + transactions; n != want {
				return fmt.Errorf("database %d has %d transfers, want %d", i+1, n, want)
			}
			var sum, prepared int
			if err := pool.QueryRow(ctx, `SELECT sum(balance) FROM assent_bench_account`).Scan(&sum); err != nil {
				return err
			}
			if sum != amount(i)*n {
				return fmt.Errorf("the balances of database %d sum to %d after %d transfers", i+1, sum, n)
			}
			err = pool.QueryRow(ctx, `SELECT count(*) FROM pg_prepared_xacts WHERE database = current_database()`).Scan(&prepared)
			if err != nil {
				return err
			}
			if prepared != 0 {
				return fmt.Errorf("database %d has %d prepared transactions", i+1, prepared)
			}
		}
		return w.sameTransfers(ctx)
	})
}

// sameTransfers compares the databases' transfers by a digest of their ids.
func (w *postgresWorkload) sameTransfers(ctx context.Context) error {
	var first string
	for i, pool := range w.pools {
		var digest string
		err := pool.QueryRow(ctx,
			`SELECT coalesce(md5(string_agg(id, ',' ORDER BY id COLLATE "C")), '') FROM assent_bench_transfer`).Scan(&digest)
		switch {
		case errors.Is(err, pgx.ErrNoRows) || err != nil:
			return err
		case i == 0:
			first = digest
		case digest != first:
			return fmt.Errorf("databases 1 and %d hold different transfers", i+1)
		}
	}
	return nil
}
