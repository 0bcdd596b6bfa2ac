package localcommit

import "strings"

// A Ruling is what the deciding database allows for an orphan.
type Ruling string

// The rulings, as the API spells them.
const (
	MustCommit   Ruling = "commit"
	MustRollBack Ruling = "rollback"
	MustWait     Ruling = "wait" // only an operator's --force ends the branch
	MarkLost     Ruling = "lost" // the transaction has committed, but the database has lost its mark
	NoRuling     Ruling = "none" // the rules for any other orphan apply
)

// Rule returns the ruling on an orphan. If the branch names its deciding service, found is the result of the check there.
// Otherwise it is Committed if any database has the mark. It is empty if there is no result.
func Rule(named bool, found Result) Ruling {
	switch {
	case found == Committed:
		return MustCommit
	case !named: // the transaction may never have had decided_by
		return NoRuling
	case found == RolledBack:
		return MustRollBack
	}
	return MustWait
}

// MaxDeciderBytes limits the name of a deciding service, like that of any other.
const MaxDeciderBytes = 63

// ValidDecider reports whether a branch can store the decided_by of its prepare, which may be empty. Such a name needs no
// escaping in JSON.
func ValidDecider(service string) bool {
	return len(service) <= MaxDeciderBytes && strings.Trim(service, "abcdefghijklmnopqrstuvwxyz0123456789._-") == ""
}
