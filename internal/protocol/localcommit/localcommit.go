// Package localcommit is the contract between the coordinator and the SQL agents for transactions with decided_by.
//
//	coordinator --Mark--> client --that statement, COMMIT--> a row that says yes
//	coordinator --the agent's check action----------------> that row, or a new one that says no --> Result
//
// Nodes and agents of different versions work together, so nothing here may change its meaning.
package localcommit

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"strconv"
	"strings"
)

// The names under which agents register their check. The name also selects the syntax of the mark.
const (
	PostgreSQLCheck = "assent.check.postgres"
	MySQLCheck      = "assent.check.mysql"
)

// IsCheck reports whether an action is an agent's check.
func IsCheck(action string) bool { return action == PostgreSQLCheck || action == MySQLCheck }

// Request is the payload of a check. The call's forgotten_below holds for the service's prepared branches too.
type Request struct {
	VerifiedRun string `json:"verified_run,omitempty"` // as in a prepare

	// Joint means that the id is that of a joint commit. No watermark deletes such a mark, so the result is never Forgotten.
	// An agent that does not know this field may still respond with Forgotten, which decides nothing.
	Joint bool `json:"joint,omitempty"`
	// Probe means that an application is about to rely on the database for joint commits.
	Probe bool `json:"probe,omitempty"`
}

// Encode returns r as JSON.
func (r Request) Encode() []byte {
	encoded, _ := json.Marshal(r) //nolint:errchkjson // strings and booleans cannot fail
	return encoded
}

// Result is the JSON body of a check's successful response. No status code decides, since a proxy may send any.
type Result string

// The results of a check.
const (
	Committed  Result = `"committed"`
	RolledBack Result = `"rolled_back"` // and every later mark fails
	Open       Result = `"open"`        // a local transaction has run the mark, and has not ended
	Forgotten  Result = `"forgotten"`   // there is no row, but one may have been deleted
)

// Valid reports whether r is one of those results.
func (r Result) Valid() bool { return r == Committed || r == RolledBack || r == Open || r == Forgotten }

// Scope identifies the rows that a call's forgotten_below may delete: those of its service and of its token's
// incarnation. A restored cluster must not delete older rows, because they decide the transactions that it lacks.
//
// On PostgreSQL all schemas share one table of marks, so two installations may have the same Scope. A node uses it only
// for a service that may have an agent which does not know OwnScope.
func Scope(service, token string) string {
	sum := sha256.Sum256([]byte(service))
	incarnation, _, _ := strings.Cut(token, "-")
	return hex.EncodeToString(sum[:8]) + "-" + incarnation
}

// OwnScope extends Scope so that it belongs to one installation. It has the cluster too, because a copy of a schema keeps
// its identity. The routines read only the beginning of a scope.
func OwnScope(service, token, cluster, identity string) string {
	sum := sha256.Sum256([]byte(cluster + " " + identity))
	return Scope(service, token) + "-" + hex.EncodeToString(sum[:8])
}

// IncarnationOf returns the incarnation in a scope, and whether that is the Scope or the OwnScope of the given service.
func IncarnationOf(scope, service, cluster, identity string) (incarnation uint32, matches bool) {
	_, token, _ := strings.Cut(scope, "-")
	token, _, _ = strings.Cut(token, "-")
	n, err := strconv.ParseUint(token, 16, 32)
	return uint32(n), err == nil && (scope == Scope(service, token) || scope == OwnScope(service, token, cluster, identity))
}

// ValidIdentity reports whether a service's identity may appear in a mark. It comes from the registration, so it is untrusted.
func ValidIdentity(identity string) bool {
	return identity != "" && strings.Trim(identity, "0123456789abcdef") == ""
}

// Mark returns the statement that makes a local transaction decide. identity must be valid.
func Mark(check, transaction, identity, scope string) string {
	call := "SELECT assent_local.mark"
	if check == MySQLCheck {
		call = "CALL assent_v1_mark"
	}
	return call + "('" + transaction + "', '" + identity + "', '" + scope + "')"
}

// UncheckedDetail is a detail of a rollback's ID_EXPIRED. It says why some databases were not searched for the mark.
const UncheckedDetail = "mark_unchecked"
