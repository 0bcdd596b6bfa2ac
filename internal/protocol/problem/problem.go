// Package problem describes the warnings of agents and services on their way to an operator:
//
//	agent --Listed--> sweep ---Problem--> wire.Vitals --> findings
//	agent --probe---> driver --Problem--^
//
// The layers between an agent and the findings pass problems on without knowing their kinds. A new warning needs a Kind,
// a field of Listed, the agent's code that sets the field, and a finding.
package problem

// Kind says what is wrong. Nodes send it to each other, so its values never change.
type Kind string

// The kinds that a service names in its listing of prepared branches.
const (
	DisabledOperations Kind = "disabled_operations" // the service cannot run these operations
	ExposedOperations  Kind = "exposed_operations"  // their database does not fully protect these operations
	Incidents          Kind = "incidents"           // another writer has changed the undecided rows of these transactions
	OverdueHolds       Kind = "overdue_holds"       // these columns have holds that have not been returned in time
	RowlessHolds       Kind = "rowless_holds"       // these columns have expired holds whose rows are missing
	UnusableStreams    Kind = "unusable_streams"    // these streams have refused a message, and their settings refuse any other
)

// The kinds of joint branches that stay prepared. They are in the listing too, which names each branch by its id.
const (
	JointMarkOpen       Kind = "joint_mark_open"       // the application's transaction in the deciding database has not ended
	JointDeciderSilent  Kind = "joint_decider_silent"  // the check gets no response
	JointDeciderMissing Kind = "joint_decider_missing" // the deciding service is not registered, or has another database
	JointOtherCluster   Kind = "joint_other_cluster"   // the branch has another cluster's name
	JointUnfinished     Kind = "joint_unfinished"      // the database refuses to end the branch
)

// JointUnlisted is in the listing too, and names the service. Its agent keeps failing to list joint branches, and so ends none.
const JointUnlisted Kind = "joint_unlisted"

// The kinds that the probes of an agent's instances reveal.
const (
	UnusableFile        Kind = "unusable_file"        // these instances cannot load their operations file
	DifferentStatements Kind = "different_statements" // each of these instances runs another version of the statements
	LocalCommitsOff     Kind = "local_commits_off"    // these instances cannot check the marks that their database has had
)

// Listed is the part of a listing in which a service reports its problems. Each field maps the names of the affected
// things to a cause. The text comes from the service, and is not sanitized.
type Listed struct {
	DisabledOperations map[string]string `json:"disabled_operations,omitempty"`
	ExposedOperations  map[string]string `json:"exposed_operations,omitempty"`
	Incidents          map[string]string `json:"incidents,omitempty"`
	OverdueHolds       map[string]string `json:"overdue_holds,omitempty"`
	RowlessHolds       map[string]string `json:"rowless_holds,omitempty"`
	UnusableStreams    map[string]string `json:"unusable_streams,omitempty"`

	JointMarkOpen       map[string]string `json:"joint_mark_open,omitempty"`
	JointDeciderSilent  map[string]string `json:"joint_decider_silent,omitempty"`
	JointDeciderMissing map[string]string `json:"joint_decider_missing,omitempty"`
	JointOtherCluster   map[string]string `json:"joint_other_cluster,omitempty"`
	JointUnfinished     map[string]string `json:"joint_unfinished,omitempty"`
	JointUnlisted       map[string]string `json:"joint_unlisted,omitempty"`
}

// Each calls visit for each kind, even if it has no causes.
func (l *Listed) Each(visit func(kind Kind, causes map[string]string)) {
	visit(DisabledOperations, l.DisabledOperations)
	visit(ExposedOperations, l.ExposedOperations)
	visit(Incidents, l.Incidents)
	visit(OverdueHolds, l.OverdueHolds)
	visit(RowlessHolds, l.RowlessHolds)
	visit(UnusableStreams, l.UnusableStreams)
	visit(JointMarkOpen, l.JointMarkOpen)
	visit(JointDeciderSilent, l.JointDeciderSilent)
	visit(JointDeciderMissing, l.JointDeciderMissing)
	visit(JointOtherCluster, l.JointOtherCluster)
	visit(JointUnfinished, l.JointUnfinished)
	visit(JointUnlisted, l.JointUnlisted)
}

// Lister is a participant's resource that reports problems in its listing.
type Lister interface {
	Problems() Listed
}

// Of returns the problems of a resource, which has none unless it is a Lister.
func Of(resource any) Listed {
	if lister, ok := resource.(Lister); ok {
		return lister.Problems()
	}
	return Listed{}
}

// Problem summarizes all that is wrong in one way at one service.
type Problem struct {
	Kind    Kind     `json:"Kind"`
	Service string   `json:"Service"`
	Count   int      `json:"Count"` // of the affected things
	Names   []string `json:"Names"` // of the first few of them, in order
	Error   string   `json:"Error"` // the cause for the first

	Instance string `json:"Instance,omitzero"` // set if this comes from a probe of one instance
}

// OfKind returns the problems that have the given kind, in their order.
func OfKind(all []Problem, kind Kind) (matching []Problem) {
	for _, p := range all {
		if p.Kind == kind {
			matching = append(matching, p)
		}
	}
	return matching
}
