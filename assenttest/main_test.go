package assenttest_test

import (
	"os"
	"strings"
	"testing"

	"go.uber.org/goleak"
)

//tiers:race
func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// The manual shows example_test.go as it is.
func TestGuideQuotesTheExampleVerbatim(t *testing.T) {
	code, err := os.ReadFile("example_test.go")
	if err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile("../docs/guides/go-client.md")
	if err != nil {
		t.Fatal(err)
	}
	if _, code, _ := strings.Cut(string(code), "\n\n"); !strings.Contains(string(page), "\npackage shop\n\n"+code+"```\n") {
		t.Error("docs/guides/go-client.md does not match example_test.go")
	}
}
