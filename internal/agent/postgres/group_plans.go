package postgres

import (
	"strings"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
)

// A group's session keeps the plans of its prepared statements until the next ANALYZE. Assent's tables are often nearly
// empty, and a plan that is made then would read the whole table, however it grows. So each statement on those tables runs
// under settings that make its plan use the keys:
//
//	outcome rows, merged work and the guards   plannerSettings, between useKeys and restorePlanner
//	a step's statements on assent_change       scanSettings, between avoidScans and allowScans
//
// A step's other statements have the session's own settings. Outside a group, a step's statements are planned each time.

var (
	// If a plan cannot avoid a sequential scan, enable_seqscan = off gives it an enormous cost, which would trigger
	// JIT compilation. The application's triggers may run under scanSettings, so scanSettings restricts the planner
	// in no other way.
	scanSettings    = settingList{{"enable_seqscan", "off"}, {"jit", "off"}}
	plannerSettings = append(settingList{{"enable_bitmapscan", "off"}, {"plan_cache_mode", "force_generic_plan"}}, scanSettings...)
)

var (
	keySettings    = plannerSettings.set()
	useKeys        = configure(keySettings)
	saveAndUseKeys = configure(plannerSettings.save(), keySettings)
	restorePlanner = configure(plannerSettings.restore())

	avoidScans = configure(scanSettings.save(), scanSettings.set())
	allowScans = configure(scanSettings.restore())
)

// settingList has names and values. Its methods return arguments for configure.
type settingList [][2]string

func (l settingList) set() string { return l.each(`set_config('NAME', 'VALUE', true)`) }

func (l settingList) save() string {
	return l.each(`set_config('assent.NAME', current_setting('NAME'), true)`)
}

func (l settingList) restore() string {
	return l.each(`set_config('NAME', current_setting('assent.NAME'), true)`)
}

func (l settingList) each(expression string) string {
	list := make([]string, len(l))
	for i, s := range l {
		list[i] = strings.NewReplacer("NAME", s[0], "VALUE", s[1]).Replace(expression)
	}
	return strings.Join(list, ", ")
}

// configure returns a statement that evaluates expressions in order. The statement returns no row, which makes it cheaper.
func configure(expressions ...string) string {
	return `SELECT WHERE num_nulls(` + strings.Join(expressions, ", ") + `) < 0`
}

// planningAround reports whether avoidScans must precede a step's statement, and whether allowScans must follow it.
// Consecutive statements on assent_change share one pair. It recognizes such statements by their text, because a user
// may have pasted derived SQL.
func planningAround(step sqlagent.Step, statement int) (avoids, allows bool) {
	usesTables := func(i int) bool {
		return i >= 0 && i < len(step.Statements) && strings.Contains(step.Statements[i].SQL, "assent_change.")
	}
	if !usesTables(statement) {
		return false, false
	}
	return !usesTables(statement - 1), !usesTables(statement + 1)
}
