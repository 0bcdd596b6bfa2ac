package participant

import (
	"errors"
	"reflect"
	"slices"
	"strings"
)

// Error numbers of MySQL and MariaDB that this package acts on.
const (
	mysqlRecordChanged      = 1020 // MariaDB's innodb_snapshot_isolation
	mysqlDuplicateKey       = 1062
	mysqlSyntax             = 1064
	mysqlUnknownThread      = 1094
	mysqlEngineUnsupported  = 1178 // SAVEPOINT after any use of an Aria table
	mysqlIncompleteRollback = 1196 // a warning
	mysqlLockWaitTimeout    = 1205
	mysqlDeadlock           = 1213
	mysqlSubqueryRows       = 1242
	mysqlOptionPrevents     = 1290 // read_only
	mysqlIncorrectValue     = 1366
	mysqlXAUnknown          = 1397
	mysqlXAWrongState       = 1399
	mysqlXAFatal            = 1401 // also XA RECOVER without XA_RECOVER_ADMIN
	mysqlXARolledBack       = 1402
	mysqlWrongValueForType  = 1411
	mysqlXADuplicate        = 1440
	mysqlXATimeout          = 1613
	mysqlXADeadlock         = 1614
	mysqlSignal             = 1644
	mysqlMixedEngines       = 1785
	mysqlReadOnlyMode       = 1836
	mysqlStatementTimeout   = 1969 // MariaDB's max_statement_time
	mysqlXARetry            = 3197
	mysqlLockNowait         = 3572
	mysqlCheckViolated      = 3819 // MariaDB reports it in SQLSTATE class 23
	mysqlXATemporaryTable   = 4091
)

// mysqlError is an error that the server sent.
type mysqlError struct {
	number int // 0 if the error did not come from the server
	state  string
	text   string // the driver's message, without the service's wrapping
}

// asMySQLError finds the server's error in err's tree. It uses reflection because the driver's error type
// has only fields, and this package imports no driver.
func asMySQLError(err error) mysqlError {
	if fields := reflect.Indirect(reflect.ValueOf(err)); fields.Kind() == reflect.Struct && fields.Type().Name() == "MySQLError" {
		if number, state := fields.FieldByName("Number"), fields.FieldByName("SQLState"); number.CanUint() && state.IsValid() {
			code, _ := reflect.TypeAssert[[5]byte](state)
			return mysqlError{number: int(number.Uint()), state: string(code[:]), text: err.Error()}
		}
	}
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		for _, cause := range joined.Unwrap() {
			if found := asMySQLError(cause); found.number != 0 {
				return found
			}
		}
	}
	if cause := errors.Unwrap(err); cause != nil {
		return asMySQLError(cause)
	}
	return mysqlError{}
}

func isMySQLError(err error, numbers ...int) bool {
	return err != nil && slices.Contains(numbers, asMySQLError(err).number)
}

func mysqlRetryable(err error) bool {
	return isMySQLError(err, mysqlDeadlock, mysqlXADeadlock, mysqlXATimeout, mysqlXARolledBack, mysqlXARetry, mysqlRecordChanged)
}

func mysqlLockTimeout(err error) bool {
	return isMySQLError(err, mysqlLockWaitTimeout, mysqlLockNowait)
}

// quotesData reports whether the message may quote values or statements.
func (e mysqlError) quotesData() bool {
	return slices.Contains([]int{mysqlSyntax, mysqlIncorrectValue, mysqlWrongValueForType, mysqlSignal}, e.number) ||
		strings.HasPrefix(e.state, "22") || strings.HasPrefix(e.state, integrityClass)
}

var errMySQLReadOnly = errors.New("the server is read-only, as a replica usually is: connect to the primary")
