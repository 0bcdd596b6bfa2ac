package change

import (
	"math/big"
	"slices"
)

// verb is what a change does to its row. Each verb has a file verb_NAME.go with all rules that are particular to it.
// The rest of the package reads a verb's profile, and never compares the verb itself.
type verb interface {
	profile() profile
	// check rejects a change whose confirm or cancel could fail. It also stores in the change what it has learned from the catalog.
	check(c *compiler, ch *change) error
	// locks returns the keys that isolate the change from other transactions. All changes of the file have been checked by then.
	locks(c *compiler, ch *change) []lock
	// write builds the statements of the reserve, the confirm and the cancel.
	write(w *writer)
}

// The verbs.
var (
	take  verb = takeVerb{}
	give  verb = giveVerb{}
	use   verb = useVerb{}
	free  verb = freeVerb{}
	claim verb = claimVerb{}

	verbs = []verb{take, give, use, free, claim, insertVerb{}, appendVerb{}, readVerb{}}
)

// profile has the properties of a verb that the rules for all verbs need.
type profile struct {
	keyword string   // the verb as a file writes it
	options []string // the keys that may accompany it
	access  access

	writesAtConfirm bool     // its reserve only tests
	seesColumn      bool     // the result depends on earlier changes of its column, even those made at the confirm
	needsRoom       bool     // its confirm or cancel adds an amount; see amount.go
	reports         bool     // it may record an incident
	meetsHolds      bool     // its statements depend on the holds of other operations
	merges          bool     // it is a counter whose calls may share a statement; see merged.go
	holds           holdKind // nil if it cannot be held
}

// access is how a verb uses its row.
type access int

const (
	readsRow access = iota
	updatesRow
	createsRow
)

func (p profile) writes() bool  { return p.access != readsRow }
func (p profile) updates() bool { return p.access == updatesRow }
func (p profile) creates() bool { return p.access == createsRow }

func (p profile) accepts(option string) bool { return slices.Contains(p.options, option) }

// verbNamed returns nil if the keyword is no verb.
func verbNamed(keyword string) verb {
	if i := slices.Index(keywords(), keyword); i >= 0 {
		return verbs[i]
	}
	return nil
}

func keywords() (list []string) {
	for _, v := range verbs {
		list = append(list, v.profile().keyword)
	}
	return list
}

// declarationOf returns a declaration without options.
func declarationOf(v verb) *declaration {
	return &declaration{verb: v, profile: v.profile(), min: new(big.Rat)}
}
