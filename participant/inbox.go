package participant

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"
	"unicode/utf8"
)

// InboxConfig configures an Inbox. Consumer, DB and Dialect are required.
type InboxConfig struct {
	// Consumer names the consumer, in at most 255 bytes. Processes with the same name share their ids.
	// Consumers with different names each handle a message once, even in one database.
	Consumer string
	DB       *sql.DB // holds the consumer's data and the ids; the caller closes it after Close
	Dialect  Dialect // SQLite(), PostgreSQL() or MySQL()

	// Retention is how long an id is kept. A duplicate that arrives later is handled again, so choose a
	// period longer than the broker keeps messages and than an outage may last. The default is 7 days.
	Retention time.Duration
	// Isolation is the isolation level of Handle's transactions. The default is the database's. The
	// guarantee holds at every level.
	Isolation sql.IsolationLevel
	Logger    *slog.Logger // default: slog.Default()
}

// Inbox makes a message consumer idempotent. It records each message's id in the same local transaction as
// the message's effects, in the table assent_inbox, and skips messages whose id is recorded. It needs no
// coordinator and no Participant. It is safe for concurrent use, also by several processes.
type Inbox struct {
	cfg     InboxConfig
	queries inboxQueries
	local   *Participant // only runs local transactions
	stop    context.CancelFunc
	stopped chan struct{}
}

// ErrNoMessageID is returned for an empty message id. Without an id, a duplicate cannot be recognized.
var ErrNoMessageID = errors.New("participant: the message has no id")

const (
	defaultRetention   = 7 * 24 * time.Hour
	maxConsumerBytes   = 255
	inboxBatchRows     = 500 // ids deleted per local transaction
	maxCleanupInterval = time.Minute
	minCleanupInterval = 100 * time.Millisecond
	inboxSavepoint     = "assent_inbox"
	inboxInsert        = `INSERT INTO assent_inbox (consumer, id_hash, handled_ms) VALUES (?, ?, ?)`
)

// NewInbox creates the inbox's table if it is missing, and starts deleting expired ids in the background.
// Call Close to stop that.
func NewInbox(ctx context.Context, cfg InboxConfig) (*Inbox, error) {
	if err := cfg.complete(); err != nil {
		return nil, fmt.Errorf("participant: %w", err)
	}
	local := &Participant{
		cfg: Config{Service: cfg.Consumer, DB: cfg.DB, Dialect: cfg.Dialect, Logger: cfg.Logger, Limits: Limits{}.withDefaults()},
		log: cfg.Logger, waiting: new(atomic.Int64), servesInbox: true,
		working:     txPolicy{options: cfg.Dialect.options(cfg.Isolation), maxAttempts: maxAttempts},
		bookkeeping: txPolicy{options: cfg.Dialect.options(sql.LevelReadCommitted), maxAttempts: maxAttempts},
	}
	if cfg.Dialect.singleWriter {
		local.writer = make(chan struct{}, 1)
	}
	if cfg.Dialect.mysql {
		var err error
		if local.mysql, err = newMySQLServer(ctx, &local.cfg); err != nil {
			return nil, fmt.Errorf("participant: %w", err)
		}
	}
	in := &Inbox{cfg: cfg, queries: cfg.Dialect.inbox, local: local, stopped: make(chan struct{})}
	if err := local.createTables(ctx, in.queries.schema); err != nil {
		return nil, fmt.Errorf("participant: create the inbox's table: %w", err)
	}
	ctx, in.stop = context.WithCancel(context.WithoutCancel(ctx))
	go in.cleanUp(ctx)
	return in, nil
}

func (cfg *InboxConfig) complete() error {
	switch {
	case cfg.Consumer == "":
		return errors.New("InboxConfig.Consumer is empty")
	case len(cfg.Consumer) > maxConsumerBytes || !utf8.ValidString(cfg.Consumer) || strings.Contains(cfg.Consumer, "\x00"):
		return fmt.Errorf("InboxConfig.Consumer must be text of at most %d bytes", maxConsumerBytes)
	case cfg.DB == nil:
		return errors.New("InboxConfig.DB is nil")
	case cfg.Dialect.name == "":
		return errors.New("InboxConfig.Dialect is not set")
	case cfg.Retention < 0:
		return errors.New("InboxConfig.Retention is negative")
	}
	if cfg.Retention == 0 {
		cfg.Retention = defaultRetention
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	return nil
}

// Close stops the background cleanup.
func (in *Inbox) Close() {
	in.stop()
	<-in.stopped
}

// Handle runs handler in a new local transaction and commits it, unless the message was handled before.
// ran is false for such a duplicate. A concurrent duplicate waits for the first to commit or roll back.
//
// Acknowledge the message if and only if err is nil. After an error it is safe to deliver the message
// again: either nothing was committed, or the redelivery is recognized as a duplicate.
//
// handler must do all its work through tx and must not end it. It may be run again in a new transaction if
// the database requires a retry. An id is any non-empty string, and is compared bytewise.
func (in *Inbox) Handle(ctx context.Context, id string, handler func(ctx context.Context, tx *sql.Tx) error) (ran bool, err error) {
	if id == "" {
		return false, ErrNoMessageID
	}
	err = in.local.transact(ctx, in.local.working, func(tx *sql.Tx) (_ bool, err error) {
		if ran, err = in.Record(ctx, tx, id); err != nil || !ran {
			return err == nil && in.cfg.Dialect.mysql, err // see mysqlInbox
		}
		// If the database ends the transaction and the handler ignores the error, the savepoint is gone.
		before, after := `SAVEPOINT `+inboxSavepoint, `RELEASE SAVEPOINT `+inboxSavepoint
		if in.cfg.Dialect.commitGuard { // so is the cursor, which also keeps the handler from committing
			before, after = declareCommitGuard, closeCommitGuard
		}
		if _, err := tx.ExecContext(ctx, before); err != nil {
			return false, err
		}
		if err := handler(ctx, tx); err != nil {
			return false, err
		}
		if _, err := tx.ExecContext(ctx, after); err != nil {
			return false, fmt.Errorf("the transaction ended or failed in the handler, which returned no error: %w", err)
		}
		return true, nil
	})
	return ran && err == nil, err
}

// Record is like Handle, for a transaction that the caller begins and commits, such as one for a batch of
// messages. It records the id in tx, and reports whether it is new. If not, skip the message, and
// acknowledge it only once tx has committed. After an error, roll tx back. On SQLite, call Record first,
// because a transaction that has already read may be unable to write.
func (in *Inbox) Record(ctx context.Context, tx *sql.Tx, id string) (isNew bool, err error) {
	if id == "" {
		return false, ErrNoMessageID
	}
	// The hash has a fixed length, and no collation can make two different ones equal.
	hash := sha256.Sum256([]byte(id))
	result, err := tx.ExecContext(ctx, in.queries.insert, in.cfg.Consumer, hex.EncodeToString(hash[:]), time.Now().UnixMilli())
	var inserted int64
	if err == nil {
		inserted, err = result.RowsAffected()
	}
	if err != nil {
		return false, fmt.Errorf("record the message's id: %w", err)
	}
	return inserted == 1, nil
}

// cleanUp deletes expired ids until ctx ends.
func (in *Inbox) cleanUp(ctx context.Context) {
	defer close(in.stopped)
	for {
		pause := min(max(in.cfg.Retention/10, minCleanupInterval), maxCleanupInterval)
		switch deleted, err := in.deleteExpired(ctx); {
		case err != nil && ctx.Err() == nil:
			in.cfg.Logger.Warn("deleting expired message ids failed; retrying", "consumer", in.cfg.Consumer, "error", err)
		case deleted == inboxBatchRows: // there may be more
			pause = initialBackoff
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
	}
}

// deleteExpired deletes one batch.
func (in *Inbox) deleteExpired(ctx context.Context) (deleted int64, err error) {
	ctx, cancel := context.WithTimeout(ctx, in.local.cfg.Limits.CallTimeout)
	defer cancel()
	err = in.local.transact(ctx, in.local.bookkeeping, func(tx *sql.Tx) (bool, error) {
		result, err := tx.ExecContext(ctx, in.queries.expire, in.cfg.Consumer, time.Now().Add(-in.cfg.Retention).UnixMilli(), inboxBatchRows)
		if err == nil {
			deleted, err = result.RowsAffected()
		}
		return true, err
	})
	return deleted, err
}

// inboxQueries are an inbox's statements, in its database's SQL dialect.
type inboxQueries struct {
	schema         []string
	insert, expire string
}

var sqliteInbox = inboxQueries{
	schema: []string{
		`CREATE TABLE IF NOT EXISTS assent_inbox (
			consumer   TEXT    NOT NULL,
			id_hash    TEXT    NOT NULL,
			handled_ms INTEGER NOT NULL,
			PRIMARY KEY (consumer, id_hash)
		)`,
		`CREATE INDEX IF NOT EXISTS assent_inbox_age ON assent_inbox (consumer, handled_ms)`,
	},
	insert: inboxInsert + ` ON CONFLICT DO NOTHING`,
	expire: `DELETE FROM assent_inbox WHERE rowid IN (SELECT rowid FROM assent_inbox WHERE consumer = ? AND handled_ms < ? LIMIT ?)`,
}

var postgresInbox = inboxQueries{
	// See postgresSchema for the check and the lock.
	schema: []string{`DO $$
	BEGIN
		IF to_regclass('assent_inbox') IS NOT NULL THEN
			RETURN;
		END IF;
		PERFORM pg_advisory_xact_lock(hashtext('assent_inbox'));
		CREATE TABLE IF NOT EXISTS assent_inbox (
			consumer   TEXT COLLATE "C" NOT NULL,
			id_hash    TEXT COLLATE "C" NOT NULL,
			handled_ms BIGINT           NOT NULL,
			PRIMARY KEY (consumer, id_hash)
		);
		CREATE INDEX IF NOT EXISTS assent_inbox_age ON assent_inbox (consumer, handled_ms);
	END $$`},
	insert: numbered(inboxInsert) + ` ON CONFLICT DO NOTHING`,
	expire: `DELETE FROM assent_inbox WHERE consumer = $1 AND handled_ms < $2 AND id_hash = ANY (ARRAY(
		SELECT id_hash FROM assent_inbox WHERE consumer = $1 AND handled_ms < $2 ORDER BY handled_ms LIMIT $3))`,
}

var mysqlInbox = inboxQueries{
	schema: []string{`CREATE TABLE IF NOT EXISTS assent_inbox (
		consumer   VARBINARY(255) NOT NULL,
		id_hash    VARBINARY(64)  NOT NULL,
		handled_ms BIGINT         NOT NULL,
		PRIMARY KEY (consumer, id_hash),
		KEY by_age (consumer, handled_ms)
	) ENGINE = InnoDB`},
	// A duplicate changes the row, which counts as 2 rows. Its commit then waits until the first delivery's is
	// durable; see syncRow.
	insert: inboxInsert + ` ON DUPLICATE KEY UPDATE handled_ms = handled_ms + 1`,
	expire: `DELETE FROM assent_inbox WHERE consumer = ? AND handled_ms < ? ORDER BY handled_ms, id_hash LIMIT ?`,
}
