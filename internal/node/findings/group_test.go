package findings

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// outage returns the findings of a cluster in which a node and the named services have been down for a time.
func outage(d time.Duration, names ...string) []Finding {
	w := calm()
	w.silent(d)
	w.stop(2)
	s := &Snapshot{At: time.Now(), Cluster: w.cluster, Vitals: w.vitals}
	for _, w.a.Name = range names {
		s.Services = append(s.Services, w.a)
	}
	return shorten(s.find())
}

func banks(n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprint("bank-", i))
	}
	return names
}

// layout describes each group by the kind and subject of its first member, and by its size if it has several.
func layout(all []Finding) string {
	var groups []string
	for _, g := range Arrange(all) {
		text := strings.TrimSpace(string(all[g.Members[0]].Kind) + " " + all[g.Members[0]].Subject)
		if g.Shared() {
			text += fmt.Sprintf(" (%d)", len(g.Members))
		}
		groups = append(groups, text)
	}
	return strings.Join(groups, ", ")
}

func TestClusterComesFirstWithinEachSeverity(t *testing.T) {
	all := []Finding{
		{Kind: ClusterHeld, Severity: Critical},
		{Kind: Hazard, Severity: Critical, Subject: "a"},
		{Kind: NoLeader, Severity: Critical},
		{Kind: CertificateExpires, Severity: Warning, Subject: "service a"},
		{Kind: ServiceSilent, Severity: Warning, Subject: "b"},
		{Kind: FileUnusable, Severity: Warning, Subject: "c"},
		{Kind: CertificateExpires, Severity: Warning, Subject: "n1"},
		{Kind: NodeDown, Severity: Warning, Subject: "n3"},
		{Kind: NoKeys, Severity: Notice, Subject: "a"},
		{Kind: Incomplete, Severity: Notice, Subject: omittedSubject},
	}
	const want = "cluster_held, no_leader, hazard a, " +
		"certificate_expires n1, node_down n3, file_unusable c, certificate_expires service a, service_silent b, " +
		"no_keys a, incomplete findings"
	if got := layout(all); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestOnlyManySimilarFindingsAreGrouped(t *testing.T) {
	mixed := outage(time.Hour, banks(6)...)
	mixed[1].Remedies[0].Case = "It hangs or is overloaded"
	mixed[5].Severity = Warning
	for want, all := range map[string][]Finding{
		"service_silent bank-0, service_silent bank-1, service_silent bank-2, node_down n3":     outage(time.Hour, banks(minGroup-1)...),
		"service_silent bank-0 (90), node_down n3":                                              outage(time.Hour, banks(90)...),
		"node_down n3, service_silent bank-0 (90)":                                              outage(time.Second, banks(90)...), // all are warnings
		"service_silent bank-0 (4), service_silent bank-1, node_down n3, service_silent bank-5": mixed,
	} {
		if got := layout(all); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}

func TestSharedAdviceIsEachMembersOwn(t *testing.T) {
	// The first three names also occur in the advice as ordinary words or letters.
	all := outage(time.Hour, "service", "it", "a", "bank-1", "bank-10")
	g := Arrange(all)[0]
	if len(g.Members) != 5 || len(g.Remedies) != len(all[0].Remedies) || g.Remedies[0].Command != "assent service wake SERVICE" {
		t.Fatalf("the five services do not share all remedies: %+v", g)
	}
	for _, m := range g.Members {
		f := &all[m]
		shared, own := []string{g.NotAffected, g.Outlook}, []string{f.NotAffected, f.Outlook}
		for i, r := range f.Remedies {
			shared, own = append(shared, g.Remedies[i].Case, g.Remedies[i].Advice, g.Remedies[i].Command), append(own, r.Case, r.Advice, r.Command)
		}
		for i := range shared {
			if got := strings.ReplaceAll(shared[i], g.Placeholder, f.Subject); got != own[i] {
				t.Errorf("%s is advised %q, want %q", f.Subject, got, own[i])
			}
		}
	}
}

func TestAdviceThatDiffersIsNotShared(t *testing.T) {
	all := outage(time.Hour, banks(minGroup)...)
	all[2].Outlook = needsOperator
	all[3].Remedies[0].Command = "assent service wake bank-0" // names another member
	for i := range minGroup {
		all[i].Remedies = append(all[i].Remedies,
			Remedy{Case: "It lacks a setting", Advice: "Set SERVICE."}, // would be taken for the placeholder
			Remedy{Case: all[i].Subject + " should not wait", Advice: "Upgrade it."})
	}
	g := Arrange(all)[0]
	var cases []string
	for i, r := range all[0].Remedies {
		if g.SharesRemedy(i) {
			cases = append(cases, r.Case)
		}
	}
	if want := []string{"It has moved", "It is permanently gone", "bank-0 should not wait"}; !slices.Equal(cases, want) {
		t.Fatalf("the shared remedies are %q, want %q", cases, want)
	}
	if g.Outlook != "" || g.NotAffected == "" || g.Remedies[2].Condition() != "If SERVICE should not wait" {
		t.Errorf("group = %+v", g)
	}
}
