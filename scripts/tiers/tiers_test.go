//go:build integration

package main

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestEveryTestIsInOneTier(t *testing.T) {
	for _, goos := range []string{"linux", "darwin"} {
		tests, err := inventory("../..", goos)
		if err != nil {
			t.Fatal(err)
		}
		if self := (test{module + "/scripts/tiers", t.Name(), "integration", "", false}); !slices.Contains(tests, self) {
			t.Errorf("%s: the inventory lacks %v", goos, self)
		}
		seen := map[[2]string]string{}
		for _, test := range tests {
			key := [2]string{test.pkg, test.name}
			if other, ok := seen[key]; ok && other != test.tier {
				t.Errorf("%s: %s is in the tiers %s and %s", test.pkg, test.name, other, test.tier)
			}
			seen[key] = test.tier
		}
	}
}

func TestInventoryAssignsTiersByBuildTag(t *testing.T) {
	root := t.TempDir()
	write := func(name, constraint, code string) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(root, name), []byte(constraint+"\n\npackage p\n\n"+code), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("a_test.go", "", "//tiers:race\nfunc TestMain() {}\nfunc Testify() {}\n//tiers:slowrace\nfunc FuzzA() {}\nfunc ExampleA() {\n// Output: a\n}\nfunc ExampleB() {}")
	write("b_test.go", "//go:build integration", "//tiers:matrix\nfunc TestB() {}\n//tiers:deep\nfunc TestMoved() {}")
	write("c_test.go", "//go:build deep && linux", "func TestC() {}")
	write("d_darwin_test.go", "", "func TestD() {}")
	want := []test{
		{module, "FuzzA", "default", slowRaceDirective, false},
		{module, "ExampleA", "default", raceDirective, false},
		{module, "TestB", "integration", raceDirective, true},
		{module, "TestMoved", "deep", raceDirective, true},
		{module, "TestC", "deep", raceDirective, false},
	}
	if got, err := inventory(root, "linux"); err != nil || !slices.Equal(got, want) {
		t.Errorf("inventory = %v, %v, want %v", got, err, want)
	}

	write("e_test.go", "", "//tiers:racy\nfunc TestE() {}")
	if _, err := inventory(root, "linux"); err == nil || !strings.Contains(err.Error(), "TestE: unknown directive") {
		t.Errorf("with an unknown directive: error = %v", err)
	}

	write("e_test.go", "", "//tiers:deep\nfunc TestE() {}")
	if _, err := inventory(root, "linux"); err == nil || !strings.Contains(err.Error(), "TestE has //tiers:deep") {
		t.Errorf("with a test that `make test` would run anyway: error = %v", err)
	}

	write("e_test.go", "//go:build nightly", "func TestE() {}")
	if _, err := inventory(root, "linux"); err == nil || !strings.Contains(err.Error(), "e_test.go is in no tier") {
		t.Errorf("with an unknown tag: error = %v", err)
	}
}

func TestFiltersSelectTests(t *testing.T) {
	tests := []test{
		{pkg: module + "/a", name: "TestA", tier: "default", race: raceDirective},
		{pkg: module + "/a/b", name: "TestB", tier: "integration", race: slowRaceDirective, matrix: true},
		{pkg: module + "/ab", name: "TestC", tier: "integration", race: raceDirective},
	}
	for filters, want := range map[string]string{
		"integration":       "^(TestB|TestC)$",
		"integration -race": "^(TestB)$",
		"race -default":     "^(TestC)$",
		"slowrace":          "^(TestB)$",
		"matrix":            "^(TestB)$",
		"./a":               "^(TestA|TestB)$",
		"-./a/b race":       "^(TestA|TestC)$",
	} {
		if got, err := filter(tests, strings.Fields(filters)...); err != nil || pattern(got) != want {
			t.Errorf("%s selects %s, %v, want %s", filters, pattern(got), err, want)
		}
	}
	for _, wrong := range []string{"deep", "./c", "-racy"} {
		if got, err := filter(tests, wrong); err == nil {
			t.Errorf("%s selects %v, want an error", wrong, got)
		}
	}
}

func TestFailedSkippedAndMissingTestsAreReported(t *testing.T) {
	const events = `{"Action":"build-output","Output":"syntax error\n"}
{"Action":"output","Package":"p","Test":"TestPasses","Output":"noise\n"}
{"Action":"pass","Package":"p","Test":"TestPasses","Elapsed":1.5}
{"Action":"output","Package":"p","Test":"TestFails/case","Output":"wrong result\n"}
{"Action":"fail","Package":"p","Test":"TestFails/case"}
{"Action":"fail","Package":"p","Test":"TestFails"}
{"Action":"skip","Package":"p","Test":"TestPasses/skipped"}
{"Action":"output","Package":"p","Test":"TestHangs","Output":"panic: test timed out\n"}
{"Action":"output","Package":"p","Output":"FAIL p\n"}
{"Action":"fail","Package":"p"}
{"Action":"pass","Package":"q","Elapsed":2}
`
	var out, timings bytes.Buffer
	if err := report(strings.NewReader(events), &out, &timings); err != nil {
		t.Fatal(err)
	}
	if want := "syntax error\nwrong result\npanic: test timed out\nFAIL p\nok       2.0s  q\n"; out.String() != want {
		t.Errorf("output = %q, want %q", out.String(), want)
	}
	if want := `"Test":"TestPasses","Elapsed":1.5`; !strings.Contains(timings.String(), want) {
		t.Errorf("the timings lack %s:\n%s", want, timings.String())
	}

	tests := []test{
		{pkg: "p", name: "TestPasses", tier: "default"},
		{pkg: "p", name: "TestFails", tier: "default"},
		{pkg: "q", name: "TestPasses", tier: "default"},
		{pkg: "q", name: "TestLater", tier: "deep"},
	}
	want := []string{"p: TestPasses/skipped was skipped", "p: TestFails has not passed", "q: TestPasses has not passed"}
	if got, err := unproven(tests, "default", &timings); err != nil || !slices.Equal(got, want) {
		t.Errorf("unproven = %q, %v, want %q", got, err, want)
	}
}
