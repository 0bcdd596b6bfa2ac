package sqlagent

import (
	"fmt"
	"regexp"
	"slices"
)

var (
	writingClause     = regexp.MustCompile(`(?i)(?:^|[()])\s*(?:insert|update|delete|merge|replace)\s+[^\s(]`)
	generatesKey      = regexp.MustCompile(`(?i)\b(?:insert|nextval)\b`)
	readsGeneratedKey = regexp.MustCompile(`(?i)\b(lastval|currval|last_insert_id)"?\s*\(`)
)

// checkPhases reports where the reserve, confirm and cancel of an operation do not fit together.
func (p *parser) checkPhases(t *template, line int, cancelGiven bool) error {
	d := t.definition
	switch writes := slices.ContainsFunc(t.statements, func(s templateStatement) bool { return writingClause.Match(p.dialect.code(s.SQL)) }); {
	case writes && !cancelGiven:
		p.warn(line, "operation %s has no cancel, so what reserve writes stays after an abort: add one, or write cancel: [] if you mean that", d.Name)
	case len(t.statements) == 0 && len(d.Cancel) > 0:
		p.warn(line, "operation %s has a cancel but no reserve, so an abort changes the database", d.Name)
	}
	for _, phase := range [][]templateStatement{d.Confirm, d.Cancel} {
		for _, s := range phase {
			code := p.dialect.code(s.SQL)
			if match := readsGeneratedKey.FindSubmatch(code); match != nil {
				return fmt.Errorf("line %d: %s() would return the key of another transaction, because each phase runs in its own: identify the row by assent.transaction and assent.position", s.line, match[1])
			}
			if generatesKey.Match(code) {
				break
			}
		}
	}
	return nil
}
