package main

import (
	"fmt"
	"path"
	"slices"
	"strings"
)

// otherModules are the filters that leave only the tests of the main module.
var otherModules = []string{"-./deploy", "-./examples/gorm"}

// filter returns the tests that pass all filters. It fails if there is none, so that a misspelled filter cannot pass for
// a run without failures.
func filter(tests []test, filters ...string) ([]test, error) {
	tests = slices.Clone(tests)
	for _, text := range filters {
		name, negated := strings.CutPrefix(text, "-")
		matches, err := matcher(name)
		if err != nil {
			return nil, err
		}
		tests = slices.DeleteFunc(tests, func(t test) bool { return matches(t) == negated })
	}
	if len(tests) == 0 {
		return nil, fmt.Errorf("no test passes the filters %q", filters)
	}
	return tests, nil
}

func matcher(name string) (func(test) bool, error) {
	for _, tier := range tiers {
		if name == tier.name {
			return func(t test) bool { return t.tier == name }, nil
		}
	}
	switch {
	case name == "race", name == "slowrace":
		return func(t test) bool { return t.race == "//tiers:"+name }, nil
	case name == "matrix":
		return func(t test) bool { return t.matrix }, nil
	case strings.HasPrefix(name, "./"):
		return func(t test) bool { return strings.HasPrefix(t.pkg+"/", path.Join(module, name)+"/") }, nil
	}
	return nil, fmt.Errorf(`unknown filter %q: use a tier, "race", "slowrace", "matrix" or ./DIRECTORY`, name)
}

// packagesOf returns the packages of the tests. Those with integration tests come first, because they take longest.
func packagesOf(tests []test) (packages []string) {
	for _, long := range []bool{true, false} {
		for _, t := range tests {
			if (t.tier != "default") == long && !slices.Contains(packages, t.pkg) {
				packages = append(packages, t.pkg)
			}
		}
	}
	return packages
}

// pattern returns a pattern for -run. It also matches a test that has the name of one of these, in another package.
func pattern(tests []test) string {
	var names []string
	for _, t := range tests {
		names = append(names, t.name)
	}
	slices.Sort(names)
	return "^(" + strings.Join(slices.Compact(names), "|") + ")$"
}
