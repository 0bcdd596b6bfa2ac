package postgres

import (
	"errors"
	"reflect"
	"slices"
	"strings"

	"github.com/assent-tx/assent/participant/internal/store"
)

// SQLSTATEs that this package acts on.
const (
	serializationFailure = "40001"
	deadlockDetected     = "40P01"
	lockNotAvailable     = "55P03"
	queryCanceled        = "57014"
	abortedTransaction   = "25P02"
	idleTimeout          = "25P03"
	ReadOnlyTransaction  = "25006"
	outOfSlots           = "53200"
	noSlots              = "55000" // as an error of PREPARE TRANSACTION
	objectInUse          = "55000"
	undefinedObject      = "42704"
	invalidCursorName    = "34000"
	integrityClass       = "23"
)

// SQLState returns the SQLSTATE of an error, or "" if it did not come from the server.
func SQLState(err error) string {
	var coded interface{ SQLState() string }
	if errors.As(err, &coded) {
		return coded.SQLState()
	}
	return ""
}

// ServerError returns the server's error without the service's wrapping, or nil.
func ServerError(err error) error {
	if coded, ok := errors.AsType[interface {
		SQLState() string
		error
	}](err); ok {
		return coded
	}
	return nil
}

// ServerMessage returns the text of ServerError, or "".
func ServerMessage(err error) string {
	if coded := ServerError(err); coded != nil {
		return coded.Error()
	}
	return ""
}

// Raised reports whether a PL/pgSQL function raised the error, in which case it may have any SQLSTATE.
// It uses reflection because the user chooses the driver; pgx and pq both have a Routine field.
func Raised(err error) bool {
	var coded interface{ SQLState() string }
	if !errors.As(err, &coded) {
		return false
	}
	fields := reflect.Indirect(reflect.ValueOf(coded))
	return fields.Kind() == reflect.Struct && fields.FieldByName("Routine").String() == "exec_stmt_raise"
}

// Retryable reports whether err is a serialization failure or a deadlock.
func Retryable(err error) bool {
	state := SQLState(err)
	return state == serializationFailure || state == deadlockDetected
}

func (driver) Conflict(err error) (prefix string, retryable bool) {
	var preparing *prepareError
	state := SQLState(err)
	if Retryable(err) || state == lockNotAvailable || state == outOfSlots && errors.As(err, &preparing) {
		return state + ", retryable: ", true
	}
	return "", false
}

// refusalReason returns why a prepare's error is a no vote, or "" if it is not.
func refusalReason(err error) string {
	var failed *store.CommitError
	switch state := SQLState(err); {
	case state == abortedTransaction:
		return "the work's transaction was aborted by an error that the service did not return"
	case errors.As(err, &failed) && strings.HasPrefix(state, integrityClass):
		return ServerMessage(err) // a deferred constraint
	}
	return ""
}

// preparedRefusalReason returns why a prepare's error is a no vote, or "" if it is not.
func preparedRefusalReason(err error) string {
	if reason := refusalReason(err); reason != "" {
		return reason
	}
	state := SQLState(err)
	if _, ok := errors.AsType[*prepareError](err); ok {
		switch {
		case state == noSlots:
			return ServerMessage(err) + ": raise max_prepared_transactions, or use reservations"
		case state == outOfSlots:
			return "the database holds as many prepared transactions as max_prepared_transactions allows"
		case state != "" && state != idleTimeout &&
			!slices.ContainsFunc(connectionClasses, func(class string) bool { return strings.HasPrefix(state, class) }):
			return ServerMessage(err)
		}
		return ""
	}
	if Retryable(err) || state == lockNotAvailable || strings.HasPrefix(state, integrityClass) {
		return ServerMessage(err)
	}
	return ""
}

// connectionClasses are the SQLSTATE classes after which a transaction may be prepared despite the error:
// lost connections, server shutdown and internal failures.
var connectionClasses = []string{"08", "57", "58", "F0", "XX"}

// ErrStandby is returned instead of data read from a standby. Its SQLSTATE is the one that a write to a
// standby gets.
var ErrStandby error = standbyError{}

type standbyError struct{}

func (standbyError) Error() string {
	return "the PostgreSQL server is a standby or read-only: " +
		"connect to the primary (with several hosts in the DSN, add target_session_attrs=read-write)"
}

func (standbyError) SQLState() string { return ReadOnlyTransaction }
