//go:build integration

package plainsql

import "slices"

// trait is a set of properties of a way or a server. Cases refer to traits instead of ways, so a new way changes no case.
type trait uint32

const (
	clientSQL      trait = 1 << iota // the payload has the statements
	expects                          // each statement has an expect
	separate                         // each statement is an operation of its own
	immediate                        // operations run before the prepare
	deferredRest                     // only the first one does
	prepared                         // the statements' own database transaction is prepared
	onePhase                         // the branch commits without a vote
	aborts                           // the transaction is rolled back after the vote
	reserves                         // the statements belong to a reservation
	grouped                          // the two transactions share a group
	alone                            // the reservation runs outside groups
	repeats                          // the agent runs the statements, undoes them, and may run them again
	decided                          // the statements run when it is too late to refuse them
	returnsNothing                   // the client gets no results
	triggered                        // a trigger runs the statements
	expires                          // the expiry of a hold fires that trigger
	own                              // the application runs the statements on its own connection
	unjoined                         // the agent has --no-multi-statements
	noHandlers                       // no function of the PostgreSQL database can catch a lock timeout
	pooled                           // the agent is behind PgBouncer

	postgreSQL
	mariaDB
	mySQL
)

func (t trait) has(all trait) bool { return t&all == all }

// selector selects ways by their traits and those of their server.
type selector func(trait) bool

// in selects the ways that have any of the alternatives: in(own, grouped|pooled) is "own, or both grouped and pooled".
func in(alternatives ...trait) selector {
	return func(t trait) bool { return slices.ContainsFunc(alternatives, t.has) }
}

func everywhere(trait) bool { return true }

// outside selects the ways that have none of the alternatives.
func outside(alternatives ...trait) selector { return selector(everywhere).but(alternatives...) }

func (s selector) or(alternatives ...trait) selector {
	return func(t trait) bool { return s(t) || in(alternatives...)(t) }
}

func (s selector) but(alternatives ...trait) selector {
	return func(t trait) bool { return s(t) && !in(alternatives...)(t) }
}
