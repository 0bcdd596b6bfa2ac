package findings

import (
	"encoding/json"
	"regexp"
	"slices"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/test/support/wiretest"
)

// wiretest.Fill sets each string to the path of its field, so this test also covers the fields that are yet to be added.
func TestRedactedSnapshotHasNoErrorTextInAnyField(t *testing.T) {
	errorTexts := func(s *Snapshot) []string {
		encoded := testkit.Value(json.Marshal([]any{s.Vitals, s.Services, s.Findings}))(t)
		return regexp.MustCompile(`:"[\w.]*Error"`).FindAllString(string(encoded), -1)
	}
	s := &Snapshot{
		Vitals: wiretest.Fill[[]wire.Vitals](), Services: wiretest.Fill[[]wire.Service](), Findings: []Finding{{LastError: "LastError"}},
	}
	before := errorTexts(s)
	if !slices.Contains(before, `:"Problems.Error"`) || !slices.Contains(before, `:"Instances.FileError"`) {
		t.Fatalf("the test finds only %s", before)
	}
	if left := errorTexts(s.Redacted(func(string, string) string { return "" })); len(left) > 0 {
		t.Errorf("the copy has %s", left)
	}
	if after := errorTexts(s); !slices.Equal(after, before) {
		t.Errorf("the shared snapshot has only %s", after)
	}
}
