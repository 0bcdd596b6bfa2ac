package sqlagent

import (
	"regexp"
	"slices"
	"strings"
)

// Each phase of a reservation has a transaction of its own, so what its reserve has set with set_config is gone by the
// decision. MySQL has no such settings: the agent allows neither SET nor user variables.

var (
	setConfig   = regexp.MustCompile(`(?i)\bset_config\s*\(`)
	settingName = regexp.MustCompile(`^\s*'([^']+)'\s*,`)
	// tuning matches the settings that cannot change which rows a statement writes.
	tuning = regexp.MustCompile(`^(?:\w+_timeout|\w+_cost|\w*work_mem|(?:enable|jit|log|max_parallel)\w*|` +
		`plan_cache_mode|application_name|synchronous_commit)$`)
)

// settingsOf returns the names that a statement passes to set_config. A name is empty if it is not a literal.
func (d Dialect) settingsOf(sql string) (names []string) {
	if d != PostgreSQL {
		return nil
	}
	for _, call := range setConfig.FindAllIndex(d.code(sql), -1) {
		name := ""
		if literal := settingName.FindStringSubmatch(sql[call[1]:]); literal != nil {
			name = strings.ToLower(literal[1])
		}
		names = append(names, name)
	}
	return names
}

func settingsIn(statements []templateStatement) (names []string) {
	for _, s := range statements {
		names = append(names, s.settings...)
	}
	return names
}

// warnAboutSettings warns about each confirm or cancel that does not repeat a set_config call of its reserve.
func (p *parser) warnAboutSettings(t *template, operation string) {
	for _, phase := range decisions {
		statements, key := t.definition.ending(phase)
		given := settingsIn(statements)
		if len(statements) == 0 || slices.Contains(given, "") {
			continue
		}
		for _, name := range settingsIn(t.statements) {
			if slices.Contains(given, name) || tuning.MatchString(name) || name == "" && len(given) > 0 {
				continue
			}
			call := "set_config"
			if name != "" {
				call = "set_config('" + name + "', …)"
			}
			p.disable(statements[0].line, "the %[1]s of %[2]s lacks the %[3]s of its reserve, so it may change other rows: "+
				"repeat that call at the start of %[1]s, which has its own transaction", key, operation, call)
		}
	}
}

// onlySets reports whether a statement calls set_config and does not write, so that it can be repeated for its settings.
func (s templateStatement) onlySets() bool {
	return len(s.settings) > 0 && !PostgreSQL.showsWrite(s.SQL)
}

// settingSteps restores the settings that the earlier operations of a branch have made in one phase.
type settingSteps []Step

// add remembers the settings of a step. Only the last use of each statement matters.
func (all *settingSteps) add(in invocation, step Step) {
	for _, s := range step.source {
		if !s.onlySets() {
			continue
		}
		s.Expect = nil
		source := []templateStatement{s}
		*all = slices.DeleteFunc(*all, func(earlier Step) bool { return earlier.source[0].SQL == s.SQL })
		*all = append(*all, Step{Operation: in.args.bind(source), Index: step.Index, source: source})
	}
}

// before returns step, preceded by the steps that give it the settings of its own phase.
func (all *settingSteps) before(step Step) []Step {
	return slices.Concat([]Step{{Operation: &Operation{}, Control: true, ResetsSettings: true}}, *all, []Step{step})
}
