//go:build integration

package conformance

import (
	"encoding/xml"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// Cases share interruptions even if there are more of them than slots, and none is running during one.
func TestConcurrentCasesShareInterruptions(t *testing.T) {
	var interruptions, firsts, working atomic.Int32
	interrupt := func() error {
		if interruptions.Add(1); working.Load() != 0 {
			return errors.New("a case is running")
		}
		return nil
	}
	var cases []Case
	for i := range 12 {
		cases = append(cases, Case{Name: fmt.Sprint(i), Run: func(c *T) {
			for round := range i % 3 {
				working.Add(1)
				c.Logf("working")
				working.Add(-1)
				if err := c.Interrupt(interrupt, func() { firsts.Add(1) }); err != nil {
					c.Fatalf("%v", err)
				}
				if got := firsts.Load(); round == 0 && got < 8 {
					c.Fatalf("continued after %d of 8 first functions", got)
				}
			}
		}})
	}
	results, err := Run(t.Context(), cases, &Options{Parallel: 2})
	if passed, _, _ := (&Report{Results: results}).Count(); err != nil || passed != len(cases) || interruptions.Load() != 2 {
		t.Errorf("%d interruptions, want 2: %v, %+v", interruptions.Load(), err, results)
	}
}

func TestReportListsPassedFailedAndSkippedCases(t *testing.T) {
	var text strings.Builder
	results, err := Run(t.Context(), []Case{
		{Name: "a passes", Run: func(*T) {}},
		{Name: "a fails", Doc: "reference/conformance.md#operations", Run: func(c *T) {
			c.Logf("> request\n< <response>")
			c.Fatalf("got 1; want 2")
		}},
		{Name: "a is skipped", Skip: "needs x"},
		{Name: "not selected"},
	}, &Options{Match: regexp.MustCompile("^a "), Progress: func(r Result) { r.Print(&text) }})
	if err != nil {
		t.Fatal(err)
	}
	report := &Report{Results: results, Log: "panic \x00"}
	report.Summarize(&text)
	for _, want := range []string{"ok    a passes", "got 1; want 2", "docs/reference/conformance.md#operations", "< <response>", "a is skipped: needs x", "panic", "FAIL  a fails: got 1; want 2\n1 passed, 1 failed, 1 skipped"} {
		if !strings.Contains(text.String(), want) {
			t.Errorf("%q is not in:\n%s", want, &text)
		}
	}
	var junit struct {
		Tests   int      `xml:"tests,attr"`
		Failure []string `xml:"testcase>failure"`
		Skipped []string `xml:"testcase>skipped"`
	}
	encoded, err := report.JUnit("suite")
	if err := errors.Join(err, xml.Unmarshal(encoded, &junit)); err != nil || junit.Tests != 3 || len(junit.Skipped) != 1 || len(junit.Failure) != 1 || !strings.Contains(junit.Failure[0], "<response>") {
		t.Errorf("%v in:\n%s", err, encoded)
	}
}

func TestSameJSON(t *testing.T) {
	for _, c := range []struct {
		a, b string
		same bool
	}{
		{`{"a":1E3,"b":"\u00e9"}`, `{"b":"é","a":1000.0}`, true},
		{`[9007199254740993]`, `[9007199254740992]`, false},
		{`1`, `"1"`, false},
		{`null`, `{}`, false},
		{`{"a":null}`, `{}`, false},
		{``, ``, false},
	} {
		if SameJSON([]byte(c.a), []byte(c.b)) != c.same {
			t.Errorf("%s and %s: want %t", c.a, c.b, c.same)
		}
	}
}
