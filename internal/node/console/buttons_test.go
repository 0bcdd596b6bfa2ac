package console

import (
	"os"
	"regexp"
	"slices"
	"testing"

	"github.com/assent-tx/assent/internal/node/findings"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// A remedy with an action shows no command, so without a button it would offer nothing.
func TestEveryActionOfARemedyHasAButton(t *testing.T) {
	source, err := os.ReadFile("../findings/finding.go")
	testkit.NoError(t, err)
	actions := regexp.MustCompile(`Action = "(\w+)"`).FindAllSubmatch(source, -1)
	if len(actions) != len(buttons) {
		t.Errorf("%d actions have %d buttons", len(actions), len(buttons))
	}
	for _, match := range actions {
		b := buttons[findings.Action(match[1])]
		if !slices.ContainsFunc(pages, func(p page) bool { return p.name == b.page }) {
			t.Errorf("the action %s leads to no page", match[1])
		}
	}
}
