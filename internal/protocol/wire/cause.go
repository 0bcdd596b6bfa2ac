package wire

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/failure"
)

// This file interprets the errors that arrive as text alone: those of agents and SDKs, and of branches,
// which the history stores. Releases have written these phrases, so none may be removed.

// Phrases of the coordinator that say why a call has failed.
const (
	StatusNotFound  = "the status URL responds with 404"
	WithoutOutcome  = `without {"outcome":`
	BodyUndescribed = "the body matches nothing in the action's"
	VoteOverdue     = noVoteInTime + ": the service may be frozen or overloaded, or wait for a lock in its database"
	CodeUnlisted    = `which the action lists in neither "refused" nor "done"`
	Unencodable     = "the request cannot be built with the registered types"
	NotGRPC         = "the connection ended before the server spoke gRPC"

	noVoteInTime = "no vote within the transaction's timeout"
)

// textRule gives a meaning to the texts that contain one of its phrases. A phrase that starts with ^ must begin the text.
type textRule[T any] struct {
	meaning T
	phrases []string
}

func firstMatch[T any](rules []textRule[T], text string) (none T) {
	for _, rule := range rules {
		for _, phrase := range rule.phrases {
			if prefix, anchored := strings.CutPrefix(phrase, "^"); strings.HasPrefix(text, prefix) || !anchored && strings.Contains(text, phrase) {
				return rule.meaning
			}
		}
	}
	return none
}

// responseRules has the causes that agents and SDKs report in words.
var responseRules = []textRule[failure.Cause]{
	{failure.RecordExpired, []string{"its id is below forgotten_below"}},
	{failure.BranchLimit, []string{" branches are open"}},
	{failure.LockConflict, []string{
		"a lock was not granted in time", "another database session has locked a row", "the work conflicts with other transactions",
		"the database was busy", "the application's local transaction is still open",
	}},
}

var causeRules = slices.Concat([]textRule[failure.Cause]{
	{failure.SignatureRefused, []string{"^the service refuses our signature or credential: "}},
	{failure.Slow, []string{"^no answer within "}},
	{failure.InProgress, []string{"^status 202: accepted"}},
	{failure.ErrorInMessage, []string{"^error in the body of a response with gRPC status 0"}},
	{failure.ErrorInBody, []string{"^error in the body of a response with "}},
	{failure.Unavailable, []string{"^status 503, the service is unavailable: "}},
	{failure.WrongResponder, []string{"^the response may be from another program: "}},
	{failure.RateLimited, []string{"^status 429", "^gRPC status 8 ("}},
	{failure.StatusNotFound, []string{"^" + StatusNotFound + ": "}},
}, responseRules, []textRule[failure.Cause]{
	{failure.LockConflict, []string{"^status 503, a lock conflict"}},
	{failure.VoteOverdue, []string{"^" + noVoteInTime}},
	{failure.Unencodable, []string{"^not sent: " + Unencodable}},
	{failure.NotGRPC, []string{"^" + NotGRPC}},
	{failure.CodeUnlisted, []string{CodeUnlisted}},
	{failure.Unimplemented, []string{"^gRPC status 12 "}},
	{failure.GRPCUnavailable, []string{"^gRPC status 14 "}},
	{failure.OutcomeRequired, []string{WithoutOutcome}},
	{failure.BodyUndescribed, []string{BodyUndescribed}},
	{failure.BadCertificate, []string{"x509:"}},
})

// ParseResponseCause returns the cause that an agent or SDK states in an error response, or "".
func ParseResponseCause(text string) failure.Cause { return firstMatch(responseRules, text) }

// ParseCause returns the cause that the error of a call shows, or "".
func ParseCause(text string) failure.Cause { return firstMatch(causeRules, text) }

// CauseOf returns the cause that came with an error. The text counts only if none did.
func CauseOf(cause failure.Cause, text string) failure.Cause { return cmp.Or(cause, ParseCause(text)) }

// ServerProblem is what keeps an agent from using its database or broker.
type ServerProblem uint8

// The problems that have a remedy.
const (
	OtherCoordinator ServerProblem = iota + 1
	LoginRejected
	PermissionMissing
	ServerReadOnly
	StreamSealed
	QueueFull
	QueueUnavailable
	ServerFull
	ServerDown
)

// serverRules is in lower case. An agent that cannot log in also says that it is not connected, so ServerDown comes last.
var serverRules = []textRule[ServerProblem]{
	{OtherCoordinator, []string{"the database belongs to coordinator"}},
	{LoginRejected, []string{
		"rejected the login", "rejected the user name or password", "password authentication failed", "access denied for user",
		"authorization violation", "authentication expired", "authentication revoked", "username or password not allowed",
		"sasl_authentication_failed", "check the dsn's user", "check the credentials",
	}},
	{PermissionMissing, []string{"lacks a privilege", "denied access", "not_authorized", "needs the permission", "user may not"}},
	{ServerReadOnly, []string{"is read-only", "is a standby", "is a replica"}},
	{StreamSealed, []string{"is sealed", "sealed stream"}},
	{QueueFull, []string{"maximum messages", "maximum bytes", "it is full or unavailable"}},
	{QueueUnavailable, []string{"does not confirm messages", "too few in-sync replicas", "not_enough_replicas"}},
	{ServerFull, []string{
		"disk or table is full", "out of memory", "maxmemory", "misconf ", "resource alarm", "insufficient resources",
		"insufficient storage", "resource limits exceeded", "kafka_storage_error",
	}},
	{ServerDown, []string{
		"the connection to its server failed", "closed or rejected the connection", "starting or shutting down",
		"the server closed the connection", "the database is unavailable", "cannot reach kafka", "not connected to",
	}},
}

// ParseServerProblem returns the problem that an agent's error shows, or 0. Other services use the same words in other senses.
func ParseServerProblem(text string) ServerProblem {
	return firstMatch(serverRules, strings.ToLower(text))
}

// reservationCause is what Redact keeps of a failed confirm or cancel.
const reservationCause = "a reservation cannot end"

// Every release of the SQL agents words its failures this way.
var reservationFailure = regexp.MustCompile(`\bthe (confirm|cancel) of .+ failed|which has the statements, is missing|` + reservationCause)

// IsReservationFailure reports whether a call's error, which may be redacted, is that of a confirm or cancel.
func IsReservationFailure(lastError string) bool { return reservationFailure.MatchString(lastError) }

// safePhrases matches only fixed phrases, which cannot be user data.
var safePhrases = regexp.MustCompile(`^status \d{3}\b|^not sent|^answer to (prepare|execute)|refuses our ` +
	`signature or credential|connection refused|connection reset|broken pipe|` +
	`no such host|no route to host|network is unreachable|outside the allowed networks|no ` +
	`(answer|connection)|connection was closed|timeout|\bEOF\b|\bTLS\b|unknown authority|certificate has expired|` +
	`the service is unavailable|may be from another program|still prepared|over the limit|has no credential|its id is below forgotten_below|` +
	`instances use different database servers|server changed during the comparison|history has a gap|` + LocalStillOpen + `|` +
	`^` + StatusNotFound + `|a lock conflict|branches are open|redirects are not followed|` + unacceptedSuccesses + `|` +
	`^gRPC status \d+( \([A-Z_]+\))?|` + CodeUnlisted + `|` + Unencodable + `|` + NotGRPC)

// unacceptedSuccesses matches the reasons why a response with a successful status did not count. The service's own log
// shows such a call as a success, so nothing else tells an operator what is wrong.
const unacceptedSuccesses = `without \{"outcome":"(committed|rolled_back)"\}|` +
	BodyUndescribed + ` (done_bodies or refused_bodies|undone_bodies)|the action does not list in "done"|` +
	`^error in the body of a response with (status \d{3}|gRPC status 0)\b|a body that is not a participant's response|` +
	`it reports (an error|a failure)|it states two outcomes|accepted, but not done yet|^(commit|rollback) returned (unknown|done)`

// Redact reduces the error text of a participant call to what is safe for logs and for callers that may
// not see data. The full text can quote the participant's response, which can quote the payload.
func Redact(text string) string {
	if text == "" {
		return ""
	}
	found := slices.Compact(safePhrases.FindAllString(text, 3))
	if IsReservationFailure(text) {
		found = append(found, reservationCause)
	}
	return strings.TrimSpace(strings.Join(found, ": ") + " (details withheld)")
}
