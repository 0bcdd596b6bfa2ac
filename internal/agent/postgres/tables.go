package postgres

import (
	"regexp"
	"strings"
)

// A branch must not write the tables that record outcomes: without its row, a branch could be applied twice, or be
// prepared after its rollback. These patterns catch mistakes such as a script that empties every table. They cannot
// follow views, triggers or functions.

const agentTable = `(assent_(?:outcome|action|watermark|cluster))(?:[^\w$]|$)`

var (
	writesAgentTable = regexp.MustCompile(`(?i)\b(?:INTO|UPDATE|DELETE\s+FROM)(?:\s+ONLY)?[\s("]+(?:(?:[\w$]+|[^"]*")\s*\.\s*"?)*` +
		agentTable)
	namesAgentTable = regexp.MustCompile(`(?i)\b` + agentTable)
	namesFunctions  = regexp.MustCompile(`(?i)\b(assent_v1|assent_local)"?\s*\.`)
)

// agentObjectIn returns the agent's table that a statement changes, or the schema of its functions, or "".
func agentObjectIn(sql string) string {
	if !mayNameAgentObject(sql) {
		return ""
	}
	tables := writesAgentTable
	switch firstWord(sql) {
	case "TRUNCATE", "DROP", "ALTER":
		tables = namesAgentTable
	}
	sql = code(sql)
	for _, pattern := range []*regexp.Regexp{tables, namesFunctions} {
		if match := pattern.FindStringSubmatch(sql); match != nil {
			return match[1]
		}
	}
	return ""
}

// mayNameAgentObject is a cheap filter. It reports whether sql contains "assent_" in any letter case.
func mayNameAgentObject(sql string) bool {
	const prefix = "assent"
	for at := len(prefix); at < len(sql); at++ {
		if sql[at] == '_' && strings.EqualFold(sql[at-len(prefix):at], prefix) {
			return true
		}
	}
	return false
}
