package findings

import "testing"

func TestEveryKindAboutAServiceHasABadge(t *testing.T) {
	for kind, row := range kinds {
		if (row.scope == aService) != (kind.Badge() != "") {
			t.Errorf("%s has the scope %d and the badge %q", kind, row.scope, kind.Badge())
		}
	}
}
