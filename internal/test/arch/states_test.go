package arch

import "testing"

func TestStateRuleDetectsViolations(t *testing.T) {
	listed, err := list(t.Context(), *root, statesPackage)
	if err != nil {
		t.Fatal(err)
	}
	c, err := check("fixture", []string{"testdata/states/states.go"}, listed)
	if err != nil {
		t.Fatal(err)
	}
	expect(t, c.Fset, c.Files, States(c))
}
