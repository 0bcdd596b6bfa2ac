package conformance

import (
	"encoding/xml"
	"fmt"
	"io"
	"strings"
	"time"
)

// Result is the result of one case. It passed if Skip and Failure are both empty.
type Result struct {
	Name, Doc string
	Skip      string   // why it did not run
	Failure   string   // what went wrong
	Exchanges []string // the last requests and responses before the failure
	Took      time.Duration
}

// Detail describes a failure on several lines.
func (r *Result) Detail() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s\nrule: docs/%s", r.Failure, r.Doc)
	if len(r.Exchanges) > 0 {
		b.WriteString("\nlast exchanges:")
	}
	for _, e := range r.Exchanges {
		b.WriteString("\n" + indent(e, "  "))
	}
	return b.String()
}

// Print writes the result as text: one line, and the details of a failure.
func (r *Result) Print(w io.Writer) {
	switch {
	case r.Skip != "":
		fmt.Fprintf(w, "skip  %s: %s\n", r.Name, r.Skip)
	case r.Failure != "":
		fmt.Fprintf(w, "FAIL  %s\n%s\n", r.Name, indent(r.Detail(), "      "))
	default:
		fmt.Fprintf(w, "ok    %s (%.2fs)\n", r.Name, r.Took.Seconds())
	}
}

func indent(text, by string) string { return by + strings.ReplaceAll(text, "\n", "\n"+by) }

// Report is the outcome of a suite.
type Report struct {
	Results []Result
	Log     string   // the end of the program's log; may be empty
	Advice  []string // paragraphs about what no case has enforced
}

// Count returns the numbers of cases by their result.
func (r *Report) Count() (passed, failed, skipped int) {
	for _, result := range r.Results {
		switch {
		case result.Skip != "":
			skipped++
		case result.Failure != "":
			failed++
		default:
			passed++
		}
	}
	return passed, failed, skipped
}

// Summarize writes the totals, after the program's log and the failures if there are any.
func (r *Report) Summarize(w io.Writer) {
	passed, failed, skipped := r.Count()
	if log := strings.TrimSpace(r.Log); failed > 0 && log != "" {
		fmt.Fprintf(w, "\nThe program's log ends:\n%s\n", indent(log, "  "))
	}
	for _, advice := range r.Advice {
		fmt.Fprintf(w, "\n%s\n", advice)
	}
	fmt.Fprintln(w)
	for _, result := range r.Results {
		if result.Failure != "" {
			fmt.Fprintf(w, "FAIL  %s: %s\n", result.Name, Excerpt([]byte(result.Failure)))
		}
	}
	fmt.Fprintf(w, "%d passed, %d failed, %d skipped\n", passed, failed, skipped)
}

// JUnit returns the report as JUnit XML.
func (r *Report) JUnit(suite string) ([]byte, error) {
	type note struct {
		Message string `xml:"message,attr"`
		Text    string `xml:",chardata"`
	}
	type testCase struct {
		Name    string `xml:"name,attr"`
		Class   string `xml:"classname,attr"`
		Time    string `xml:"time,attr"`
		Failure *note  `xml:"failure"`
		Skipped *note  `xml:"skipped"`
	}
	doc := struct {
		XMLName  xml.Name   `xml:"testsuite"`
		Name     string     `xml:"name,attr"`
		Tests    int        `xml:"tests,attr"`
		Failures int        `xml:"failures,attr"`
		Skipped  int        `xml:"skipped,attr"`
		Cases    []testCase `xml:"testcase"`
		Log      string     `xml:"system-err,omitempty"`
	}{Name: suite, Tests: len(r.Results), Log: r.Log}
	_, doc.Failures, doc.Skipped = r.Count()
	for _, result := range r.Results {
		c := testCase{Name: result.Name, Class: suite, Time: fmt.Sprintf("%.3f", result.Took.Seconds())}
		switch {
		case result.Skip != "":
			c.Skipped = &note{Message: result.Skip}
		case result.Failure != "":
			c.Failure = &note{Message: result.Failure, Text: result.Detail()}
		}
		doc.Cases = append(doc.Cases, c)
	}
	text, err := xml.MarshalIndent(doc, "", "  ")
	return []byte(xml.Header + string(text) + "\n"), err
}

// Excerpt shortens a body for the log of a case.
func Excerpt(body []byte) string {
	const maxBytes = 600
	if len(body) <= maxBytes {
		return strings.TrimSpace(string(body))
	}
	return fmt.Sprintf("%s… (%d bytes)", strings.ToValidUTF8(strings.TrimSpace(string(body[:maxBytes])), ""), len(body))
}
