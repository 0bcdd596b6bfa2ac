package outcome

import (
	"cmp"
	"errors"
	"os"
	"regexp"
	"strings"
	"testing"
)

// cell describes a transition as the package comment does.
func cell(row Row, c Call) string {
	step, err := Next(row, c)
	if errors.Is(err, ErrStale) {
		return "stale"
	}
	text := step.Response.Value
	if step.Row.State != row.State {
		text += " → " + step.Row.State
	}
	if step.Work {
		text += "*"
	}
	return text
}

func TestPackageCommentHasTheTransitions(t *testing.T) {
	doc, err := os.ReadFile("doc.go")
	if err != nil {
		t.Fatal(err)
	}
	table := regexp.MustCompile(` +`).ReplaceAllString(string(doc), " ")
	for _, state := range []string{None, Prepared, Committed, ReadOnly, Refused, RolledBack} {
		line := cmp.Or(state, "none")
		for _, kind := range []Kind{Prepare, Commit, Rollback, Undo, Status} {
			line += " " + cell(Row{State: state}, Call{Kind: kind})
		}
		if !strings.Contains(table, "\t"+line+"\n") {
			t.Errorf("the table lacks the line %q", line)
		}
	}
}

func TestExceptionsToTheTableApply(t *testing.T) {
	onePhase, other := Content{OnePhase: true}, Content{Digest: "other"}
	seen := Row{State: Prepared, Stamp: Stamp{2, "b"}}
	for _, c := range []struct {
		row  Row
		call Call
		want string
	}{
		{Row{}, Call{Kind: Do, Content: onePhase}, "yes → committed*"},
		{Row{}, Call{Kind: Prepare, Verdict: no("")}, "no → refused"},
		{Row{}, Call{Kind: Do, Verdict: no(""), Retried: true}, "no"},
		{Row{}, Call{Kind: Prepare, Verdict: Response{Value: ReadOnly}}, "read_only → read_only"},
		{Row{}, Call{Kind: Prepare, Mismatch: "digest"}, "no → refused"},
		{Row{}, Call{Kind: Execute}, "no → refused*"},
		{Row{State: ReadOnly, Content: onePhase}, Call{Kind: Status}, "committed"},

		{seen, Call{Kind: Commit, Stamp: Stamp{1, "c"}}, "stale"},
		{seen, Call{Kind: Rollback, Stamp: Stamp{3, "a"}}, "stale"},
		{seen, Call{Kind: Commit, Stamp: Stamp{2, ""}}, "committed → committed*"},
		{seen, Call{Kind: Status}, "prepared"},

		{Row{State: Prepared}, Call{Kind: Prepare, Verdict: no("")}, "yes"},
		{Row{State: Prepared}, Call{Kind: Prepare, Content: other}, "no"},
		{Row{State: Prepared}, Call{Kind: Prepare, Content: onePhase}, "stale"},
		{Row{State: Committed}, Call{Kind: Do, Content: other}, "stale"},

		{Row{}, Call{Kind: Prepare, Forgotten: true}, "no"},
		{Row{}, Call{Kind: Rollback, Forgotten: true}, "rolled_back"},
		{Row{}, Call{Kind: Do, Forgotten: true}, "stale"},
		{Row{}, Call{Kind: Mark, Forgotten: true}, "stale"},
		{Row{State: Committed}, Call{Kind: Undo, Forgotten: true}, "stale"},
		{Row{State: Prepared}, Call{Kind: Commit, Forgotten: true}, "committed → committed*"},

		{Row{}, Call{Kind: LocalMark}, "yes → committed"},
		{Row{}, Call{Kind: LocalMark, Forgotten: true}, "no"},
		{Row{State: Committed}, Call{Kind: LocalMark}, "no"},
		{Row{}, Call{Kind: Mark}, "yes → committed"},
		{Row{}, Call{Kind: Check}, "no → refused"},
		{Row{State: Committed}, Call{Kind: Check}, "yes"},
		{Row{State: Refused}, Call{Kind: Mark}, "no"},
	} {
		if got := cell(c.row, c.call); got != c.want {
			t.Errorf("Next(%+v, %+v) = %q, want %q", c.row, c.call, got, c.want)
		}
	}
}
