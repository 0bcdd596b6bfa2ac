package postgres

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/assent-tx/assent/internal/agent"
)

// restartLockTimeout is short, so that a few locked tables leave time to check the other operations.
const restartLockTimeout = 100 * time.Millisecond

var _ agent.RestartChecker = (*database)(nil)

// CheckRestart implements agent.RestartChecker. The statements are checked on the new connection too, because a role's
// settings, such as its search_path, apply only to new sessions.
func (d *database) CheckRestart(ctx context.Context) error {
	pool, err := pgxpool.NewWithConfig(ctx, d.groups.Config())
	if err != nil {
		return err
	}
	defer pool.Close()
	if err := pool.Ping(ctx); isRejectedLogin(err) {
		return fmt.Errorf("%w%s", err, poolerHint(err))
	} else if err != nil {
		return &agent.UnreachableError{Err: err}
	}
	fresh := &database{pool: pool, pooler: d.pooler}
	if err := d.catalog.CheckRestart(ctx, fresh.statementCheck(restartLockTimeout)); err != nil {
		return err
	}
	if _, err := pool.Exec(ctx, `SELECT cluster FROM assent_cluster`); sqlState(err) == insufficientPrivilege { // only a start reads it
		return fmt.Errorf("%w%s", err, privilegeHint(err))
	}
	return nil
}

// isRejectedLogin reports whether a failure to connect needs an operator. pgx tries each host, perhaps with and without
// TLS. If any of those attempts got a temporary error from a server, it may succeed later.
func isRejectedLogin(err error) bool {
	responses := serverErrors(err)
	if len(responses) == 0 {
		return errors.As(err, new(*tls.CertificateVerificationError))
	}
	return !slices.ContainsFunc(responses, func(response error) bool {
		return isInconclusive(response) && !poolerRejection.MatchString(response.Error())
	})
}

// poolerRejection matches PgBouncer's responses to wrong credentials. They have the same SQLSTATE as its temporary errors.
var poolerRejection = regexp.MustCompile(`authentication failed|no such (user|database)`)

// serverErrors returns every response of a server that err wraps.
func serverErrors(err error) (list []error) {
	switch e := err.(type) { //nolint:errorlint // errors.As would stop at the first
	case *pgconn.PgError:
		return []error{e}
	case interface{ Unwrap() error }:
		return serverErrors(e.Unwrap())
	case interface{ Unwrap() []error }:
		for _, attempt := range e.Unwrap() {
			list = append(list, serverErrors(attempt)...)
		}
	}
	return list
}
