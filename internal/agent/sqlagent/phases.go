package sqlagent

import (
	"fmt"
	"regexp"
)

var (
	generatesKey      = regexp.MustCompile(`(?i)\b(?:insert|nextval)\b`)
	readsGeneratedKey = regexp.MustCompile(`(?i)\b(lastval|currval|last_insert_id)"?\s*\(`)
)

// ReadsGeneratedKey reports whether the text of a statement asks the session for the last key that it has generated.
func ReadsGeneratedKey(sql string) bool { return readsGeneratedKey.MatchString(sql) }

// checkPhases reports where the reserve, confirm and cancel of an operation do not fit together.
func (p *parser) checkPhases(t *template) error {
	d := t.definition
	for _, phase := range [][]templateStatement{d.Confirm, d.Cancel} {
		for _, s := range phase {
			code := p.dialect.code(s.SQL)
			if match := readsGeneratedKey.FindSubmatch(code); match != nil {
				return fmt.Errorf("line %d: %s() would return the key of another transaction, because each phase runs in its own: "+
					"identify the row by assent.transaction and assent.position", s.line, match[1])
			}
			if generatesKey.Match(code) {
				break
			}
		}
	}
	return nil
}
