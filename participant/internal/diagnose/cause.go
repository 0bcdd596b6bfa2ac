package diagnose

import (
	"context"
	"crypto/tls"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"regexp"
	"strings"
	"syscall"

	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/participant/internal/mysql"
	"github.com/assent-tx/assent/participant/internal/postgres"
	"github.com/assent-tx/assent/participant/internal/protocol"
)

// Cause implements participant.Diagnose. misuses are further errors whose text is safe to show.
func Cause(err error, misuses ...error) error {
	if err == nil {
		return nil
	}
	if marked, ok := errors.AsType[*protocol.KnownError](err); ok {
		return marked
	}
	if cause := postgres.FailedGuard(err); cause != nil {
		return cause
	}
	switch {
	case errors.Is(err, postgres.ErrStandby):
		return protocol.Unavailable(postgres.ErrStandby)
	case errors.Is(err, mysql.ErrReadOnly):
		return protocol.Unavailable(mysql.ErrReadOnly)
	case errors.Is(err, protocol.ErrOverloaded), errors.Is(err, protocol.ErrStale), errors.Is(err, protocol.ErrCluster),
		errors.Is(err, protocol.ErrIdentity):
		return nil // these have their own responses
	case lacksTable(err, assentTable):
		return protocol.Known(errTablesMissing)
	case lacksTable(err, marksTable):
		return protocol.Known(localcommit.ErrMarksMissing)
	}
	for _, misuse := range misuses {
		if errors.Is(err, misuse) {
			return protocol.Known(misuse)
		}
	}
	if cause, code := serverCause(err); cause.text != "" {
		named := fmt.Errorf("%s (%s)", cause.text, code)
		if cause.unavailable {
			return protocol.Unavailable(named)
		}
		return protocol.Known(named)
	}
	if cause := connectionCause(err); cause != "" {
		return protocol.Unavailable(errors.New("the connection to its server failed: " + cause))
	}
	return nil
}

var errTablesMissing = errors.New(
	"TABLES_MISSING: Assent's tables are missing from this database or its search path; a migration tool may have dropped them: " +
		"restore them, and exclude assent_* from your migrations: see " + MissingTablesDoc)

// MissingTablesDoc explains how to recover from the loss of Assent's tables.
const MissingTablesDoc = "docs/guides/migrations.md#if-the-tables-are-gone"

var (
	assentTable = regexp.MustCompile(`\bassent_(outcome|action|watermark|cluster)\b`)
	marksTable  = regexp.MustCompile(`\bassent_(local\.|v1_)decision\b`)
)

// lacksTable reports whether the database has failed to find a table with such a name.
func lacksTable(err error, name *regexp.Regexp) bool {
	// SQLite has no error code for a missing table.
	undefined := postgres.SQLState(err) == "42P01" || mysql.IsError(err, 1146) || strings.Contains(err.Error(), "no such table")
	return undefined && name.MatchString(err.Error())
}

// knownCause describes an error of a database server, whose own message may quote data.
type knownCause struct {
	text        string
	unavailable bool // the cause affects all calls
}

var (
	causeConnection  = knownCause{"the database closed or rejected the connection", true}
	causeRestarting  = knownCause{"the database is starting or shutting down, or has ended the session", true}
	causeConnections = knownCause{
		"the database has no free connection: raise its max_connections or the account's limit, or use a smaller pool", true,
	}
	causeLogin = knownCause{
		"the database rejected the login: check the account, its password and the hosts that it may connect from", true,
	}
	causeNoDatabase = knownCause{"the database in the DSN does not exist, or the account may not use it", true}
	causeReadOnly   = knownCause{"the database is read-only", true}
	causeDiskFull   = knownCause{"the database's disk or table is full", true}
	causeStorage    = knownCause{"the database cannot read or write its files", true}
	causeMemory     = knownCause{"the database is out of memory, or of shared memory for locks", false}
	causePrivilege  = knownCause{"the database account lacks a privilege: the service's log names it", false}
	causeSchema     = knownCause{"a table, column or function does not exist in the database: the service's log names it", false}
	causeTimeout    = knownCause{"the database canceled a statement, as it does at a statement timeout", false}
	causeTooLarge   = knownCause{"a statement exceeds the database's max_allowed_packet", false}
)

// postgresCauses is indexed by SQLSTATE, or by its class.
var postgresCauses = map[string]knownCause{
	"08": causeConnection, "28": causeLogin, "3D000": causeNoDatabase, "58": causeStorage, postgres.ReadOnlyTransaction: causeReadOnly,
	"53100": causeDiskFull, "53200": causeMemory, "53300": causeConnections,
	"57014": causeTimeout, "57P01": causeRestarting, "57P02": causeRestarting, "57P03": causeRestarting,
	"42501": causePrivilege, "42P01": causeSchema, "42703": causeSchema, "42883": causeSchema, "3F000": causeSchema,
}

// mysqlCauses is indexed by error number.
var mysqlCauses = map[int]knownCause{
	1040: causeConnections, 1203: causeConnections, 1226: causeConnections,
	1045: causeLogin, 1129: causeLogin, 1130: causeLogin, 1698: causeLogin, 3118: causeLogin, 4151: causeLogin,
	1044: causeNoDatabase, 1049: causeNoDatabase, 1053: causeRestarting, 1927: causeRestarting,
	1021: causeDiskFull, 1114: causeDiskFull, 1030: causeStorage, 1037: causeMemory, 1041: causeMemory,
	mysql.OptionPrevents: causeReadOnly, mysql.ReadOnlyMode: causeReadOnly,
	1095: causePrivilege, 1142: causePrivilege, 1143: causePrivilege, 1227: causePrivilege, 1370: causePrivilege,
	1054: causeSchema, 1146: causeSchema, 1305: causeSchema,
	1153: causeTooLarge, mysql.StatementTimeout: causeTimeout, 3024: causeTimeout,
}

// sqliteCauses is indexed by primary result code.
var sqliteCauses = map[int]knownCause{8: causeReadOnly, 10: causeStorage, 11: causeStorage, 13: causeDiskFull, 14: causeStorage}

// serverCause looks up an error of a database server. code is its number, as the server's manual writes it.
func serverCause(err error) (cause knownCause, code string) {
	if number := mysql.FieldsOf(err).Number; number != 0 {
		return mysqlCauses[number], fmt.Sprint("error ", number)
	}
	if state := postgres.SQLState(err); len(state) == 5 && !postgres.Raised(err) {
		cause, found := postgresCauses[state]
		if !found {
			cause = postgresCauses[state[:2]]
		}
		return cause, "SQLSTATE " + state
	}
	var coded interface{ Code() int }
	if errors.As(err, &coded) && strings.Contains(fmt.Sprintf("%T", coded), "sqlite") {
		return sqliteCauses[coded.Code()&0xff], fmt.Sprint("result code ", coded.Code())
	}
	return knownCause{}, ""
}

// connectionCause describes a failed connection without its address, or returns "".
func connectionCause(err error) string {
	var (
		request     *url.Error
		name        *net.DNSError
		certificate *tls.CertificateVerificationError
		network     *net.OpError
		errno       syscall.Errno
		pgx         interface{ SafeToRetry() bool }
	)
	switch isNetwork := errors.As(err, &network); {
	case errors.As(err, &request), errors.Is(err, context.Canceled):
		return "" // a handler's HTTP request may fail for one payload only
	case errors.As(err, &name):
		return "its host name cannot be resolved"
	case errors.As(err, &certificate):
		return "its TLS certificate is not trusted, has expired, or is for another host"
	case isNetwork && errors.As(err, &errno):
		return errno.Error()
	case isNetwork && network.Op == "dial":
		return "no connection within the timeout"
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded):
		return "" // drivers interrupt a slow statement this way
	case isNetwork, errors.As(err, &pgx) && errors.Is(err, io.ErrUnexpectedEOF),
		strings.HasSuffix(err.Error(), driver.ErrBadConn.Error()), // often not wrapped, so that it causes no retry
		strings.HasSuffix(err.Error(), "invalid connection"):      // from the MySQL driver, which this package does not import
		return "the connection was closed"
	}
	return ""
}
