// Package compat checks the promise of docs/reference/compatibility.md that programs written against the previous
// release keep working. It covers the Go packages and the API with its REST routes; commands and flags are checked in
// cmd/assent. scripts/record-release.sh records that release in testdata/COMMIT, so these tests need no Git history.
//
// Break a program only where users gain. Describe the upgrade step in the changelog's section "Unreleased", and add the
// break to the failing test's table, with words from that description.
package compat

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/text/input"
)

// Previous is the commit of the previous release. sdk/check-api.sh reads this line.
const Previous = "725f5807"

// Unreleased returns the section "Unreleased" of a changelog.
func Unreleased(changelog string) (string, error) {
	text, err := input.ReadFile(changelog, 1<<20)
	if err != nil {
		return "", err
	}
	_, section, found := strings.Cut(string(text), "\n## Unreleased\n")
	if !found {
		return "", errors.New(changelog + ` has no section "Unreleased"`)
	}
	section, _, _ = strings.Cut(section, "\n## ")
	return section, nil
}

// Unannounced returns a message for each break that the changelog does not name, and for each obsolete entry of
// deliberate. That table maps a break to the words with which unreleased, the changelog's section, names it.
func Unannounced(broken []string, deliberate map[string]string, unreleased string) []string {
	var found []string
	for _, b := range broken {
		switch words := deliberate[b]; {
		case words == "":
			found = append(found, b)
		case !strings.Contains(unreleased, words):
			found = append(found, fmt.Sprintf("%s: the changelog's section Unreleased does not contain %q", b, words))
		}
	}
	for _, b := range slices.Sorted(maps.Keys(deliberate)) {
		if !slices.Contains(broken, b) {
			found = append(found, fmt.Sprintf("%q is in the table of what differs, but does not: delete the line", b))
		}
	}
	return found
}
