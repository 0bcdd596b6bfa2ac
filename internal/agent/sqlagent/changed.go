package sqlagent

import (
	"fmt"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/assent-tx/assent/internal/text/yamlfile"
)

// Outside a block that begins with |, YAML joins lines, ends a value at " #" and replaces escapes. The resulting
// SQL may be valid and yet lack a condition. Such a change is an error if the author cannot have meant it, and
// otherwise a warning.

const useBlock = `write "sql: |" and the statement on the lines below`

var (
	// jsonOperator matches PostgreSQL's #>, #>> and #- with the start of their operand.
	jsonOperator = regexp.MustCompile(`^#(?:>>?|-)\s*(?:['$(]|(?i:array))`)
	// restOfStatement matches the operator # with an operand, and then the end or more SQL.
	restOfStatement = regexp.MustCompile(
		`^#\s*(?:\$\d+\s*;?\s*$|(?:\$?\d+\s+(?i:where|and|or)|\S+\s+(?:WHERE|AND|OR))\s+\S+\s*[=<>]|\$?\d+\)?\s*[=<>]+\s*\$?\d)`)
	byteaLiteral = regexp.MustCompile(`^(?s:'.(?:[[:xdigit:]]{2})+')`)
	// commentInBody matches a DO statement up to a comment in its body. The SQL scanner sees that body as a string.
	commentInBody = regexp.MustCompile(`^\s*(?i:do)\s(?:[^']|'[^']*')*--[^\n]*$`)
)

// checkSQL reports where YAML has changed the meaning of a statement.
func (p *parser) checkSQL(node *yaml.Node) error {
	sql, changes := node.Value, p.source.Changes(node)
	if len(changes) == 0 || len(sql) > maxStatementBytes { // checkLimits rejects a statement that is too long
		return nil
	}
	regions := p.dialect.regions(sql)
	for _, c := range changes {
		switch cause, certain := p.dialect.effect(c, sql, regions[c.Offset]); {
		case certain && !p.lenient:
			return fmt.Errorf("line %d: %s: %s", c.Line, cause, useBlock)
		case cause != "":
			p.warn(c.Line, "%s: %s", cause, useBlock)
		}
	}
	return nil
}

// effect describes how a change may affect a statement, or returns "". certain is true if the author cannot have
// meant the change.
func (d Dialect) effect(c yamlfile.Change, sql string, in region) (cause string, certain bool) {
	cut := fmt.Sprintf("YAML reads %.40q as a comment, and removes it from the statement", c.Text)
	switch c.Kind {
	case yamlfile.Fold:
		next := strings.TrimLeft(sql[c.Offset:], " \t")
		commented := in == inLineComment || in == inQuotes && commentInBody.MatchString(sql[:c.Offset])
		switch {
		case commented && next != "" && next[0] != '\n' && !d.beginsLineComment(next):
			return "YAML joins this line with the next, which becomes part of the SQL comment", true
		case in == inQuotes:
			return "YAML replaces the line break within SQL quotes with a space", false
		}
	case yamlfile.Escape:
		cause = fmt.Sprintf("YAML replaces %s in double quotes with another character", c.Text)
		switch letter := c.Text[1:2]; {
		case in == inLineComment, in == inBlockComment:
		case strings.Contains("_0aevNLP", letter), letter == "x" && byteaLiteral.MatchString(sql[max(c.Offset-1, 0):]):
			return cause, true
		case strings.Contains("xbf'", letter), in == inQuotes && strings.Contains("nrt", letter):
			return cause, false
		}
	case yamlfile.Comment:
		switch {
		case in == inQuotes, in == inBlockComment:
			return cut, true
		case in == inCode && d == PostgreSQL && !strings.HasSuffix(sql, ";"): // in MySQL, # begins a comment too
			return cut, jsonOperator.MatchString(c.Text) || restOfStatement.MatchString(c.Text)
		}
	case yamlfile.CommentBelow:
		if in == inQuotes || d == PostgreSQL && jsonOperator.MatchString(c.Text) {
			return cut, true
		}
	}
	return "", false
}

// checkKey reports where YAML has changed a lock template.
func (p *parser) checkKey(node *yaml.Node) error {
	for _, c := range p.source.Changes(node) {
		switch {
		case c.Kind == yamlfile.Fold:
			return p.suspectTypo(c.Line, `YAML joins this lock with the next line into one key: begin each lock with "- ", at the same indentation`)
		case c.Kind == yamlfile.Comment && strings.HasPrefix(c.Text, "#{"):
			return p.suspectTypo(c.Line, fmt.Sprintf("YAML reads %.40q as a comment, and removes it from the lock: put the lock in quotes", c.Text))
		}
	}
	return nil
}
