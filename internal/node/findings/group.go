package findings

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
)

// minGroup is the number of similar findings from which their advice is shown once. Fewer are easier to read in full.
const minGroup = 4

// omittedSubject is the subject of the finding that counts the omitted ones.
const omittedSubject = "findings"

// Group is a run of findings as people see them: either a single finding, or many findings with the same kind,
// severity and cases. A text is shared only if it is every member's own text once the placeholder is replaced with the
// member's subject, so no member loses advice.
type Group struct {
	Members     []int    // indexes into the arranged findings
	Placeholder string   // stands for a member's subject in the shared texts; empty for a single finding
	NotAffected string   // empty unless it is shared
	Outlook     string   // empty unless it is shared
	Remedies    []Remedy // the shared remedies, without their actions

	sharedRemedies []int // the positions of Remedies among each member's remedies
}

// Shared reports whether the group has several findings, whose common advice is shown once.
func (g *Group) Shared() bool { return len(g.Members) > 1 }

// SharesRemedy reports whether the group's Remedies include the remedy that each member has at position i.
func (g *Group) SharesRemedy(i int) bool { return slices.Contains(g.sharedRemedies, i) }

// Arrange orders and groups findings for people; the API keeps the order of find. Within each severity, the cluster's
// own findings come first, because they may explain those of the services. A group takes the place of its first member.
func Arrange(all []Finding) (groups []Group) {
	order := make([]int, len(all))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(i, j int) int {
		return cmp.Or(severityRank[all[j].Severity]-severityRank[all[i].Severity], cmp.Compare(all[i].section(), all[j].section()))
	})
	similar := map[groupKey][]int{}
	for _, i := range order {
		key := all[i].groupKey()
		similar[key] = append(similar[key], i)
	}
	for _, i := range order {
		switch members := similar[all[i].groupKey()]; {
		case len(members) < minGroup:
			groups = append(groups, Group{Members: []int{i}})
		case members[0] == i:
			groups = append(groups, newGroup(all, members))
		}
	}
	return groups
}

// section is a part of the findings of one severity. Sections are in the order in which they are shown.
type section int

const (
	ofCluster       section = iota // the cluster or one of its nodes
	ofNodeOrService                // the kind does not say which
	ofService
	ofList // the count of omitted findings, which refers to those above it
)

// section uses only what the API shows of a finding, so that assent status can arrange the findings that it receives.
func (f *Finding) section() section {
	switch {
	case f.Kind == Incomplete && f.Subject == omittedSubject:
		return ofList
	case kinds[f.Kind].scope == aService:
		return ofService
	case f.Kind == CertificateExpires && strings.Contains(f.Subject, " "): // "service bank" or "client shop", and not a node
		return ofService
	case f.Kind == FileUnusable: // a node's file, or an agent's operations file
		return ofNodeOrService
	}
	return ofCluster
}

// groupKey is what the members of a group have in common. It includes the cases, because a service that is down and
// a service whose calls time out have findings of the same kind, but need different advice.
type groupKey struct {
	kind     Kind
	severity Severity
	cases    string
}

func (f *Finding) groupKey() groupKey {
	var cases []string
	for _, r := range f.Remedies {
		cases = append(cases, strconv.Quote(strings.TrimPrefix(r.Case, f.Subject+" "))) // a case may begin with the subject
	}
	return groupKey{f.Kind, f.Severity, strings.Join(cases, "")}
}

func newGroup(all []Finding, members []int) Group {
	g := Group{Members: members, Placeholder: "NAME"}
	first := &all[members[0]]
	if first.section() == ofService {
		g.Placeholder = "SERVICE"
	}
	g.NotAffected, _ = g.sharedText(all, func(f *Finding) string { return f.NotAffected })
	g.Outlook, _ = g.sharedText(all, func(f *Finding) string { return f.Outlook })
	for i := range first.Remedies {
		when, sameCase := g.sharedText(all, func(f *Finding) string { return f.Remedies[i].Case })
		advice, sameAdvice := g.sharedText(all, func(f *Finding) string { return f.Remedies[i].Advice })
		command, sameCommand := g.sharedText(all, func(f *Finding) string { return f.Remedies[i].Command })
		if sameCase && sameAdvice && sameCommand {
			g.Remedies = append(g.Remedies, Remedy{Case: when, Advice: advice, Command: command})
			g.sharedRemedies = append(g.sharedRemedies, i)
		}
	}
	return g
}

// sharedText returns a pattern that gives each member's text when the placeholder is replaced with the member's
// subject. It tries each member's text as the model, because a name such as "service" also occurs as an ordinary word.
func (g *Group) sharedText(all []Finding, text func(*Finding) string) (pattern string, ok bool) {
	differs := func(m int) bool { return strings.ReplaceAll(pattern, g.Placeholder, all[m].Subject) != text(&all[m]) }
	for _, m := range g.Members {
		model := &all[m]
		pattern = text(model)
		if model.Subject != "" {
			pattern = strings.ReplaceAll(pattern, model.Subject, g.Placeholder)
		}
		if !slices.ContainsFunc(g.Members, differs) {
			return pattern, true
		}
	}
	return "", false
}
