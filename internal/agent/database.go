package agent

import (
	"context"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/protocol/joint"
	"github.com/assent-tx/assent/internal/protocol/problem"
	"github.com/assent-tx/assent/participant"
)

// Kind describes a type of database or queue for which an agent exists.
type Kind struct {
	Name     string        // used in `assent agent NAME` and in the configuration file
	Help     string        // one-line description of the command
	Detail   string        // text that --help prints before the flags
	Settings func() Opener // returns empty settings for the parser to fill in

	DSNExample string // shown in the help of --dsn; optional
	// ActionsOnly means that the backend has no prepared branches. The agent's command then lacks the flags for
	// prepared branches.
	ActionsOnly bool
	MaxInFlight int // replaces the default of --max-in-flight; optional
}

// Opener holds the settings that are specific to one kind of backend. It must be a pointer to a struct whose
// fields are flags, tagged for github.com/alecthomas/kong.
type Opener interface {
	// Validate rejects settings that can never work, before anything is started.
	Validate() error
	// Open connects to the database and creates the objects that the agent keeps there. Its errors must say how
	// to fix the problem, and must not contain a password. It is called again after an UnreachableError.
	Open(ctx context.Context, of *Environment) (Backend, error)
}

// OperationsChecker is an Opener that has an operations file. Its command has the flag --check.
type OperationsChecker interface {
	// CheckOperations validates the file against the database, and changes nothing. An error means that the report
	// is incomplete.
	CheckOperations(ctx context.Context, log *slog.Logger) (OperationsReport, error)
}

// OperationsReport is the result of checking an operations file.
type OperationsReport struct {
	File       string
	Problems   []string // these fail every check
	Warnings   []string // these fail only a strict check
	Suspicions []string // warnings that are guessed from the text of functions, and therefore fail no check
	Notes      []string // what a strict check has left untested
	Derived    string   // an operations file with the reservations that were derived from declared changes; may be empty
}

// Environment is what an agent provides to its database.
type Environment struct {
	Service     string
	MaxInFlight int  // maximum concurrent calls from the coordinator
	FinishOnly  bool // see Settings.FinishOnly
	Logger      *slog.Logger
	Metrics     *Metrics              // where the database counts its votes and executions
	Registerer  prometheus.Registerer // for the database's own metrics, once it is open

	// SyncRegistration registers what Backend.Registration returns now, and waits until the declared operations in
	// it apply to every transaction; see participant.Registrar.Sync. It blocks until the agent runs, so Open must
	// not wait for it.
	SyncRegistration func(ctx context.Context) error
	// RequestSweep asks the coordinator to read the listing of prepared branches, which also names the disabled
	// operations. If the request fails, the next periodic sweep reads the listing.
	RequestSweep func(ctx context.Context)
	// OperationsPending is Agent.OperationsPending.
	OperationsPending func(ctx context.Context) (bool, error)
	// UnchangedOperations is Agent.UnchangedOperations.
	UnchangedOperations func(ctx context.Context) ([]string, error)
	// Rejection is Agent.Rejection.
	Rejection func() string

	ListJoint          joint.ListFunc // for the clean-up of marks
	JointMarksInterval time.Duration  // see Settings.JointMarksInterval
	// AddJointProblems adds the branches of joint commits that need an operator to the problems of a listing.
	AddJointProblems func(*problem.Listed)
}

// Backend is the database or queue that an agent connects to. It must implement at least one of the first two
// of these optional parts:
//
//   - participant.Resource, for prepared branches. With the Execute method described there, operations can be
//     executed before the prepare.
//   - participant.ActionResource, for actions.
//   - Binder. A backend with prepared branches needs it to be swept for orphans and rebound.
type Backend interface {
	// Registration describes the backend as a participant whose endpoints are under baseURL. It may be called at any
	// time, concurrently with other methods.
	Registration(baseURL string) participant.Registration
	// Close rolls back branches that are open and not prepared. Prepared branches stay prepared.
	Close()
}

// Binder is a backend that serves only one coordinator cluster.
type Binder interface {
	// Cluster returns the id of the cluster that the backend is bound to, which is the first one that called
	// it. It returns "" if none has called yet.
	Cluster(ctx context.Context) (string, error)
	// Rebind moves the backend from one cluster to another. It fails if the backend is not bound to from.
	Rebind(ctx context.Context, from, to string) error
}

// MarkLister is a backend whose database can decide local commits.
type MarkLister interface {
	// RecentMarks returns the ids of up to limit transactions that have committed there, newest first.
	RecentMarks(ctx context.Context, limit int) ([]string, error)
}

// Database is a backend that holds prepared branches for one cluster.
type Database interface {
	Backend
	participant.Resource
	Binder
}

// UnreachableError is returned by Opener.Open when the database is unavailable now but may be available later.
type UnreachableError struct{ Err error }

func (e *UnreachableError) Error() string { return e.Err.Error() }
func (e *UnreachableError) Unwrap() error { return e.Err }
