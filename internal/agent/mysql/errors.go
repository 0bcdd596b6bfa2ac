package mysql

import (
	"context"
	"crypto/x509"
	"database/sql/driver"
	"errors"
	"io"
	"net"
	"slices"
	"strings"

	gomysql "github.com/go-sql-driver/mysql"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
	"github.com/assent-tx/assent/internal/sdk/agentlink"
)

// Error numbers that need special handling.
const (
	codeRecordChanged      = 1020 // MariaDB's innodb_snapshot_isolation
	codeDiskFull           = 1021
	codeEngineFailed       = 1030
	codeOutOfMemory        = 1037
	codeTooManyConnections = 1040
	codeOutOfResources     = 1041
	codeUnknownDatabase    = 1049
	codeShutdown           = 1053
	codeTableFull          = 1114 // how InnoDB reports a full disk
	codeNoThread           = 1135
	codeTableAccessDenied  = 1142
	codeColumnAccessDenied = 1143
	codeEngineUnsupported  = 1178 // SAVEPOINT after any use of an Aria table
	codeUnknownVariable    = 1193
	codeIncompleteRollback = 1196
	codeUserConnections    = 1203
	codeLockTimeout        = 1205
	codeDeadlock           = 1213
	codeUserLimit          = 1226
	codeSubqueryRows       = 1242 // how a guard fails
	codeReadOnlyOption     = 1290
	codeInterrupted        = 1317
	codeDefinitionChanged  = 1412
	codeXADeadlock         = 1614
	codeTableSkipped       = 1684 // a warning of information_schema
	codeNotTransactional   = 1785 // MySQL's enforce_gtid_consistency
	codeReadOnlyTxn        = 1792
	codeReadOnlyMode       = 1836
	codeConnectionKilled   = 1927 // MariaDB
	codeStatementTime      = 1969 // MariaDB
	codeExecutionTime      = 3024 // MySQL
	codeOfflineMode        = 3032 // MySQL
	codeSessionKilled      = 3169 // MySQL
	codeXARetry            = 3197 // MySQL
	codeLockNoWait         = 3572 // MySQL
	codeCheckViolated      = 3819 // MySQL
	codeIdleTimeout        = 4031 // MySQL
)

// hasCode reports whether err is a server error with one of the given numbers.
func hasCode(err error, codes ...uint16) bool {
	var server *gomysql.MySQLError
	return errors.As(err, &server) && slices.Contains(codes, server.Number)
}

// violatesConstraint reports whether the data has caused err: a constraint, or SIGNAL in a trigger.
func violatesConstraint(err error) bool {
	var server *gomysql.MySQLError
	return errors.As(err, &server) &&
		(slices.Contains([]string{"23", "45"}, string(server.SQLState[:2])) || server.Number == codeCheckViolated)
}

func isReadOnly(err error) bool {
	return hasCode(err, codeReadOnlyOption, codeReadOnlyTxn, codeReadOnlyMode)
}

// isRetried reports whether the SDK runs the work again after err.
func isRetried(err error) bool {
	return hasCode(err, codeDeadlock, codeXADeadlock, codeRecordChanged, codeXARetry)
}

// classify converts the error of a branch's work to a no vote, or returns it unchanged for the SDK to handle. An
// error that is not caused by the statement is not a vote.
func classify(err error) error {
	if no := sqlagent.VoteFor(err); no != nil {
		return no
	}
	var server *gomysql.MySQLError
	switch {
	case errors.Is(err, errStatementTimeout), hasCode(err, codeInterrupted, codeStatementTime, codeExecutionTime):
		return sqlagent.Conflict(sqlagent.ClassStatementTimeout, "%v", err)
	case hasCode(err, codeLockTimeout, codeLockNoWait, codeDefinitionChanged):
		return sqlagent.Conflict(sqlagent.ClassLockTimeout, "%v", err)
	case errors.Is(err, gomysql.ErrPktTooLarge):
		return sqlagent.No(sqlagent.ClassStatement, "a statement with its args is larger than the server's max_allowed_packet")
	case hasCode(err, codeNotTransactional):
		return sqlagent.No(sqlagent.ClassStatement, "it writes a table that could not be rolled back, such as a MyISAM table: %v", err)
	case !errors.As(err, &server), isRetried(err), isReadOnly(err),
		hasCode(err, codeDiskFull, codeTableFull, codeEngineFailed, codeOutOfMemory, codeOutOfResources, codeConnectionKilled, codeSessionKilled),
		server.Number == codeIdleTimeout && strings.Contains(server.Message, "inactivity"), // MariaDB uses the number for another error
		string(server.SQLState[:2]) == "08":
		return err
	}
	return sqlagent.NoFor(err)
}

// unreachable reports whether an error at startup means that the database is temporarily unavailable.
func unreachable(err error) bool {
	// These errors last only until a switchover or a restore has ended.
	if errors.Is(err, agentlink.ErrReadOnly) || isReadOnly(err) || errors.Is(err, agentlink.ErrIncomplete) {
		return true
	}
	if network, ok := errors.AsType[*net.OpError](err); ok {
		return network.Op != "remote error" // a TLS alert, such as for a missing client certificate
	}
	return errors.Is(err, gomysql.ErrInvalidConn) || errors.Is(err, driver.ErrBadConn) ||
		errors.Is(err, io.EOF) || errors.Is(err, context.DeadlineExceeded) ||
		hasCode(err, codeTooManyConnections, codeShutdown, codeUserConnections, codeUserLimit, codeOfflineMode)
}

// startupHint returns advice for an error of Open, or "".
func startupHint(err error) string {
	var unknownCA x509.UnknownAuthorityError
	var wrongHost x509.HostnameError
	switch {
	case errors.As(err, &unknownCA):
		return "; pass the server's CA with --dsn-ca"
	case errors.As(err, &wrongHost):
		return "; use a host name that the certificate has, or set sslMode=VERIFY_CA in the DSN"
	case errors.Is(err, gomysql.ErrNoTLS):
		return "; enable TLS on the server, or set sslMode=DISABLED in the DSN"
	case hasCode(err, codeUnknownDatabase):
		return "; create the database first"
	case hasCode(err, codeUnknownVariable):
		return "; remove it from the DSN"
	case hasCode(err, codeTableAccessDenied) && strings.Contains(err.Error(), "assent_"):
		return "; " + grantAdvice
	}
	return ""
}
