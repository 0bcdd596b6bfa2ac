package compat

import (
	"fmt"
	"slices"
	"strings"
)

// Usage describes a command, flag or argument that users' scripts may depend on.
type Usage struct {
	Name     string   `json:"name"`              // assent txn list --state; assent txn show <id>
	Kind     string   `json:"kind"`              // Command, Group, Switch, Value, List
	Required bool     `json:"required,omitzero"` // the command fails without it
	Hidden   bool     `json:"hidden,omitzero"`   // exempt from the compatibility promise
	Default  string   `json:"default,omitzero"`
	Other    []string `json:"other,omitempty"` // other names: short flags, aliases and $VARIABLES
	Values   []string `json:"values,omitempty"`
	Position int      `json:"position,omitzero"` // 1-based position of an argument
}

// The kinds of a Usage.
const (
	Command = "command" // can be run
	Group   = "group"   // contains subcommands
	Switch  = "switch"  // a flag without a value
	Value   = "value"
	List    = "list" // repeatable
)

// UsageBreaks describes each way in which a command line that was valid for old breaks under now.
func UsageBreaks(old, now []Usage) []string {
	var broken []string
	say := func(u Usage, format string, args ...any) {
		broken = append(broken, u.Name+": "+fmt.Sprintf(format, args...))
	}
	known := map[string]Usage{}
	for _, u := range now {
		known[u.Name] = u
	}
	before := map[string]bool{}
	for _, was := range old {
		before[was.Name] = true
		is, there := known[was.Name]
		switch {
		case was.Hidden:
			continue
		case !there:
			say(was, "gone")
			continue
		case was.Kind != is.Kind && was.Kind != Group && (was.Kind != Value || is.Kind != List):
			say(was, "was a %s, is a %s", was.Kind, is.Kind)
		case was.Position != is.Position:
			say(was, "was argument %d, is argument %d", was.Position, is.Position)
		}
		if was.Default != is.Default {
			say(was, "default was %q, is %q", was.Default, is.Default)
		}
		if is.Required && !was.Required {
			say(was, "has become required")
		}
		for _, name := range was.Other {
			if !slices.Contains(is.Other, name) {
				say(was, "no longer called %s", name)
			}
		}
		for _, value := range was.Values {
			if len(is.Values) > 0 && !slices.Contains(is.Values, value) {
				say(was, "no longer takes %s", value)
			}
		}
		if len(was.Values) == 0 && len(is.Values) > 0 {
			say(was, "took anything, takes only %s", strings.Join(is.Values, ", "))
		}
	}
	for _, is := range now {
		if command := is.Name[:max(0, strings.LastIndex(is.Name, " "))]; is.Required && !before[is.Name] && before[command] {
			say(is, "is new, and %s does not work without it", command)
		}
	}
	return broken
}
