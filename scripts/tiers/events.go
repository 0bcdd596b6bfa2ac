package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
)

// event is a line of `go test -json`.
type event struct {
	Action  string
	Package string
	Test    string  `json:",omitempty"`
	Elapsed float64 `json:",omitempty"`
	Output  string  `json:",omitempty"`
}

// report reads the events of `go test -json`. It prints one line for each package and the output of whatever
// failed, and writes each result with its duration to timings.
func report(events io.Reader, out, timings io.Writer) error {
	held := map[string]map[string][]string{} // output by package and top-level test; "" is the package's own
	results := json.NewEncoder(timings)
	lines := bufio.NewReader(events)
	for {
		line, err := lines.ReadBytes('\n')
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		var e event
		if json.Unmarshal(line, &e) != nil {
			e = event{Action: "build-output", Output: string(line)}
		}
		if held[e.Package] == nil {
			held[e.Package] = map[string][]string{}
		}
		output := held[e.Package]
		top, _, _ := strings.Cut(e.Test, "/")
		switch e.Action {
		case "build-output":
			fmt.Fprint(out, e.Output)
		case "output":
			if !strings.HasPrefix(e.Output, "=== ") && !strings.HasPrefix(strings.TrimSpace(e.Output), "--- PASS") {
				output[top] = append(output[top], e.Output)
			}
		case "pass", "fail", "skip":
			if err := results.Encode(e); err != nil {
				return err
			}
			switch {
			case e.Test == "" && e.Action == "pass":
				fmt.Fprintf(out, "ok   %7.1fs  %s\n", e.Elapsed, e.Package)
			case e.Test == "" && e.Action == "fail":
				// Tests that are still held were running at a panic or a timeout. The package's verdict comes last.
				for _, name := range slices.Backward(slices.Sorted(maps.Keys(output))) {
					fmt.Fprint(out, strings.Join(output[name], ""))
				}
			case e.Test == top && e.Action == "fail":
				fmt.Fprint(out, strings.Join(output[top], ""))
			}
			if e.Test == top {
				delete(output, top)
			}
		}
	}
}

// unproven returns the tests of a tier that have not passed according to timings, and any that were skipped.
func unproven(tests []test, tier string, timings io.Reader) (list []string, err error) {
	passed := map[[2]string]bool{}
	for results := json.NewDecoder(timings); results.More(); {
		var e event
		if err := results.Decode(&e); err != nil {
			return nil, err
		}
		if e.Action == "pass" {
			passed[[2]string{e.Package, e.Test}] = true
		} else if e.Action == "skip" && e.Test != "" {
			list = append(list, fmt.Sprintf("%s: %s was skipped", e.Package, e.Test))
		}
	}
	for _, t := range tests {
		if t.tier == tier && !passed[[2]string{t.pkg, t.name}] {
			list = append(list, fmt.Sprintf("%s: %s has not passed", t.pkg, t.name))
		}
	}
	return list, nil
}
