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
func UsageBreaks(old, current []Usage) []string {
	var broken []string
	report := func(u Usage, format string, args ...any) {
		broken = append(broken, u.Name+": "+fmt.Sprintf(format, args...))
	}
	byName := map[string]Usage{}
	for _, u := range current {
		byName[u.Name] = u
	}
	existed := map[string]bool{}
	for _, oldUsage := range old {
		existed[oldUsage.Name] = true
		newUsage, exists := byName[oldUsage.Name]
		switch {
		case oldUsage.Hidden:
			continue
		case !exists:
			report(oldUsage, "gone")
			continue
		case oldUsage.Kind != newUsage.Kind && oldUsage.Kind != Group && (oldUsage.Kind != Value || newUsage.Kind != List):
			report(oldUsage, "was a %s, is a %s", oldUsage.Kind, newUsage.Kind)
		case oldUsage.Position != newUsage.Position:
			report(oldUsage, "was argument %d, is argument %d", oldUsage.Position, newUsage.Position)
		}
		if oldUsage.Default != newUsage.Default {
			report(oldUsage, "default was %q, is %q", oldUsage.Default, newUsage.Default)
		}
		if newUsage.Required && !oldUsage.Required {
			report(oldUsage, "has become required")
		}
		for _, name := range oldUsage.Other {
			if !slices.Contains(newUsage.Other, name) {
				report(oldUsage, "no longer called %s", name)
			}
		}
		for _, value := range oldUsage.Values {
			if len(newUsage.Values) > 0 && !slices.Contains(newUsage.Values, value) {
				report(oldUsage, "no longer takes %s", value)
			}
		}
		if len(oldUsage.Values) == 0 && len(newUsage.Values) > 0 {
			report(oldUsage, "took anything, takes only %s", strings.Join(newUsage.Values, ", "))
		}
	}
	for _, newUsage := range current {
		if command := newUsage.Name[:max(0, strings.LastIndex(newUsage.Name, " "))]; newUsage.Required &&
			!existed[newUsage.Name] && existed[command] {
			report(newUsage, "is new, and %s does not work without it", command)
		}
	}
	return broken
}
