package findings

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/joint"
	"github.com/assent-tx/assent/internal/protocol/problem"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

const finishCommand = "assent agent finish --kind KIND --dsn-file FILE"

// jointCauses explains why an agent cannot end the branch of a joint commit.
var jointCauses = []struct {
	kind     problem.Kind
	text     string
	remedies []Remedy
}{
	{problem.JointMarkOpen, "The mark is still uncommitted", []Remedy{{
		Case: "The mark is uncommitted",
		Advice: "End the application's session in the deciding database, or bring back the standby for which its commit waits. " +
			"The runbook has a query that finds the session.",
	}}},
	{problem.JointDeciderSilent, "The deciding service does not respond", []Remedy{{
		Case:   "The deciding service does not respond",
		Advice: "Bring back its database, and start its agent with the current release.",
	}, deciderLost}},
	{problem.JointDeciderMissing, "The deciding service is removed or replaced", []Remedy{{
		Case: "The deciding service is removed or replaced",
		Advice: "Start an agent under that name for the original database. " +
			"If another database has the name now, first stop its agent and run assent service delete.",
	}, deciderLost}},
	{problem.JointOtherCluster, "Another cluster is named", []Remedy{{
		Case: "Another cluster is named", Command: finishCommand + " --commit ID",
		Advice: "If that cluster is gone, rebind the deciding database and start its agent. Then run this with the files of this " +
			"service's agent. It runs the check, and tells you if you must use --rollback instead.",
	}}},
	{problem.JointUnfinished, "The database refuses the decision", []Remedy{{
		Case: "The database refuses the decision", Command: finishCommand + " --commit ID",
		Advice: "Fix the error. If it names a role, run this with a superuser's DSN. " +
			"It runs the check, and tells you if you must use --rollback instead.",
	}}},
}

var deciderLost = Remedy{
	Case: "The deciding database is lost for good", Command: finishCommand + " --force --rollback ID",
	Advice: "Compare the transaction's other databases, and run this with the files of this service's agent, or use --commit.",
}

// jointUnlisted is the finding for a service whose agent cannot tell whether branches are prepared.
func jointUnlisted(p *problem.Problem) Finding {
	return Finding{
		Kind: JointBranchStuck, Severity: Critical, Subject: p.Service, LastError: p.Error,
		Cause:    "The agent of " + p.Service + " cannot list the branches of joint commits",
		Affected: []Affected{{Text: "A branch that an application leaves prepared keeps its row locks, because the agent cannot end it."}},
		Outlook:  "The agent ends such branches within seconds once it can list them.",
		Remedies: []Remedy{
			{Case: "The agent cannot list the branches", Advice: "Fix the error. On MySQL, the agent needs XA_RECOVER_ADMIN."},
			{
				Case:   "XA_RECOVER_ADMIN was revoked on purpose",
				Advice: "If no application makes joint commits in this database, run this there: " + joint.DisallowXA + ".",
			},
		},
	}
}

// jointBranchesStuck has one finding for each service whose agent reports branches that have been prepared for a minute, or has
// failed to list them for that long.
func (s *Snapshot) jointBranchesStuck() (all []Finding) {
	byService, counts := map[string]*Finding{}, map[string]int{}
	for _, cause := range jointCauses {
		for _, p := range s.problems(cause.kind) {
			f := byService[p.Service]
			if f == nil {
				f = &Finding{
					Kind: JointBranchStuck, Severity: Critical, Subject: p.Service, LastError: p.Error,
					Affected: []Affected{{Text: "Prepared branches keep their row locks, so other work on those rows waits or fails."}},
					Outlook:  "The agent ends each branch within seconds once its cause is gone. It never ends another cluster's branch.",
				}
				byService[p.Service] = f
			}
			counts[p.Service] += p.Count
			text := cause.text + " for " + s.nameDeciders(strings.Join(p.Names, ", "))
			if more := p.Count - len(p.Names); more > 0 {
				text += fmt.Sprintf(" and %d more", more)
			}
			f.Affected = append(f.Affected, Affected{Text: text + "."})
			for _, remedy := range cause.remedies {
				if !slices.Contains(f.Remedies, remedy) {
					f.Remedies = append(f.Remedies, remedy)
				}
			}
		}
	}
	for _, p := range s.problems(problem.JointUnlisted) {
		delete(byService, p.Service) // those branches are from an outdated listing
		all = append(all, jointUnlisted(&p))
	}
	for _, service := range slices.Sorted(maps.Keys(byService)) {
		f, n := byService[service], counts[service]
		f.Cause = fmt.Sprintf("%s holds %d %s that its agent cannot end", service, n,
			plural(n, "branch of a joint commit", "branches of joint commits"))
		all = append(all, *f)
	}
	return all
}

// nameDeciders replaces the digests of registered services in a text with their names. An XID has only the digest of its decider.
func (s *Snapshot) nameDeciders(text string) string {
	for i := range s.Services {
		service := &s.Services[i]
		digest := joint.Database{Cluster: s.Cluster.ID, Service: service.Name, Identity: service.Identity}.Digest()
		text = strings.ReplaceAll(text, joint.Name{DeciderDigest: digest}.DecidedBy(), service.Name)
	}
	return text
}

// jointUnverified is only a notice, because a restart looks the same as a failover that has lost commits.
func jointUnverified(p *wire.DatabaseProblem) Finding {
	return Finding{
		Kind: JointUnverified, Severity: Notice, Subject: p.Service, Since: p.ChangedAt,
		Cause:       "The database server of " + p.Service + " has restarted or changed, and may have lost joint commits",
		Affected:    []Affected{{Text: p.JointWarning}},
		NotAffected: "New transactions continue.",
		Outlook:     "This notice ends after an hour.",
		Remedies: []Remedy{
			{Case: "It was a restart, or a failover to a synchronous standby", Advice: "Do nothing: no commit is lost."},
			{
				Case:   "It was restored, or its replication is asynchronous",
				Advice: "Compare the data of that time with the application's other databases, and repair it by hand.",
			},
		},
	}
}
