// Package joint is the contract between applications, agents and nodes for joint commits. In a joint commit, an application
// commits one transaction in several of its own databases, and the log takes no part:
//
//	every other database:  PREPARE TRANSACTION Name ───────────────────────► COMMIT PREPARED
//	the decider:                                    a mark with Scope, COMMIT
//
// On MySQL, the other databases prepare with XA, and their Name has the form of an XID.
//
// If the application dies, the Name leads an agent to the decider's mark. The Scope leads the clean-up of that mark back to
// the databases that may still need it. Both are stored, so nothing here may change its meaning. The rules are in
// docs/internals/protocol.md, and the statements in sdk/sql.
package joint

import (
	"crypto/sha256"
	"encoding/hex"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

const (
	// Prefix begins every Name. Agents that do not know joint commits ignore such names.
	Prefix = "assent-joint:"
	// MaxDatabases limits a joint commit, because a scope on MySQL has at most 64 bytes.
	MaxDatabases = 5
	// MaxIdentityBytes limits the identity of a Database, like that of any service.
	MaxIdentityBytes = 64

	clusterDigits     = 32
	digestDigits      = 12
	scopePrefixDigits = 10
)

// Database identifies a database that takes part. It needs all three fields, because the names of services get reused, and
// a copy of a database keeps its identity.
type Database struct{ Cluster, Service, Identity string }

// Digest abbreviates d. The probes in sdk/sql compute the same value.
func (d Database) Digest() string {
	sum := sha256.Sum256([]byte(d.Cluster + " " + d.Service + " " + d.Identity))
	return hex.EncodeToString(sum[:digestDigits/2])
}

// ScopePrefix begins the scope of every mark that d decides. It is shorter than the first part of a local commit's scope,
// so the clean-up of local commits never deletes such a mark.
func (d Database) ScopePrefix() string { return d.Digest()[:scopePrefixDigits] }

// Scope returns the scope of a joint commit's mark. The mark of a probe has no branches.
func Scope(decider Database, branches ...Database) string {
	parts := []string{decider.ScopePrefix()}
	for _, b := range branches {
		parts = append(parts, b.Digest())
	}
	return strings.Join(parts, "-")
}

// ParseScope returns the ScopePrefix of the decider, and the digests of the databases that have prepared. ok is false for
// the scope of any other mark.
func ParseScope(scope string) (prefix string, digests []string, ok bool) {
	parts := strings.Split(scope, "-")
	if len(parts) > MaxDatabases || !isHex(parts[0], scopePrefixDigits) {
		return "", nil, false
	}
	for _, digest := range parts[1:] {
		if !isHex(digest, digestDigits) {
			return "", nil, false
		}
	}
	return parts[0], parts[1:], true
}

// Name is the name of a prepared branch.
type Name struct {
	Decider Database
	// DeciderDigest is set only in an XID. It then replaces the service and the identity of Decider.
	DeciderDigest string
	ID            string // of the joint commit
	// Branch is the Digest of the database that has prepared. It makes the name unique on a server with several databases.
	Branch string
}

// IsDecidedBy reports whether the decider has the service and the identity of d, in whichever cluster.
func (n Name) IsDecidedBy(d Database) bool {
	d.Cluster = n.Decider.Cluster
	return n.Decider == d || n.DeciderDigest == d.Digest()
}

// DecidedBy describes the decider for an operator.
func (n Name) DecidedBy() string {
	if n.DeciderDigest != "" {
		return "digest " + n.DeciderDigest
	}
	return n.Decider.Service
}

// String returns the name as PostgreSQL has it. A valid name needs no escaping in a literal.
func (n Name) String() string {
	return Prefix + strings.Join([]string{n.Decider.Cluster, n.ID, n.Branch, n.Decider.Service, n.Decider.Identity}, ":")
}

// ParseName reads the name of a prepared transaction. Anybody can prepare one, so it accepts only valid names.
func ParseName(gid string) (Name, bool) {
	rest, found := strings.CutPrefix(gid, Prefix)
	parts := strings.Split(rest, ":")
	if !found || len(parts) != 5 {
		return Name{}, false
	}
	n := Name{Decider: Database{Cluster: parts[0], Service: parts[3], Identity: parts[4]}, ID: parts[1], Branch: parts[2]}
	if !validID(n.ID) || !ValidCluster(n.Decider.Cluster) || !ValidDigest(n.Branch) ||
		n.Decider.Service == "" || !localcommit.ValidDecider(n.Decider.Service) || !ValidIdentity(n.Decider.Identity) {
		return Name{}, false
	}
	return n, true
}

// ValidIdentity reports whether a decider can have the identity.
func ValidIdentity(identity string) bool {
	return len(identity) <= MaxIdentityBytes && localcommit.ValidIdentity(identity)
}

// ValidCluster reports whether s can be the id of a cluster.
func ValidCluster(s string) bool { return isHex(s, clusterDigits) }

func validID(s string) bool {
	id, err := txnid.Parse(s)
	return err == nil && id.String() == s
}

func isHex(s string, digits int) bool {
	return len(s) == digits && strings.Trim(s, "0123456789abcdef") == ""
}
