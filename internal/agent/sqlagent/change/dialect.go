package change

import (
	"iter"
	"time"

	"github.com/assent-tx/assent/internal/agent/sqlagent/sqltext"
)

// Dialect is the SQL of one kind of server. All differences are in dialect_postgres.go and dialect_mysql.go, and no other
// file compares a Dialect.
type Dialect struct {
	syntax
	behavior
}

// behavior has the differences that decide whether a rule applies, and what it advises.
type behavior struct {
	convertsSilently   bool   // a write may store another value than the one given, instead of failing
	ignoresOffsets     bool   // a column without a time zone drops the offset of a time; the MySQL agent converts such times itself
	locksIndexEntries  bool   // see row_locks.go
	locksAllPartitions bool   // a merged statement locks even the partitions that no call uses
	utcSetting         string // the parameter of a DSN that sets the clock to UTC
	maxHeldDigits      int    // digits before the decimal point that a hold can store; 0 for no limit
}

// syntax has the differences in spelling. Unless they are names, the strings that its methods take and return are SQL.
type syntax interface {
	expressionSyntax
	factSyntax
	holdSyntax
	mergeSyntax

	// Placeholder returns the placeholder for a statement's nth argument, counted from 1.
	Placeholder(n int) string
	// Scan splits SQL into tokens.
	Scan(text string) iter.Seq[sqltext.Token]
	// selectIf returns a query that has one row if a condition holds.
	selectIf(condition string) string
	// forUpdate returns the clause with which a query locks rows as an UPDATE would.
	forUpdate() string
	// skipDuplicates returns the clause with which an INSERT changes no row instead of failing, or "" if there is none.
	skipDuplicates(t *Table) string
	// argumentTypes returns the change's part of Derived.ArgumentTypes.
	argumentTypes(w *writer) []string
}

type mergeSyntax interface {
	// mergedAmount returns the expression for a row's amount in a merged statement.
	mergedAmount() string
	// merge completes the statement that applies an action to a list of rows.
	merge(w *writer, a action, s *MergedStatement)
}

type expressionSyntax interface {
	quote(name string) string
	// escapedString returns a literal for text with backslashes, whether or not the session treats those as escapes.
	escapedString(text string) string
	// cast converts a value to the type of a column. MySQL converts only to numbers.
	cast(value string, c *Column) string
	// asText gives an argument a type where the server could not infer one.
	asText(value string) string
	negate(value string) string
	// sum adds an amount to a limit, which may have a narrower type.
	sum(limit, amount string) string
	matches(value, pattern string) string
	// notDistinct is an equality for which NULL equals NULL.
	notDistinct(a, b string) string
	now() string
}

// factSyntax spells values as facts, holds and incidents store them. Released agents read the keys, so their spelling must not change.
type factSyntax interface {
	// ownTable returns the full name of one of the agent's tables. Released SDKs hide such names from migration tools,
	// and released agents allow them in statements.
	ownTable(name string) string
	// encodeColumns returns the values of columns as text that decode reads under any settings of the session. The qualifier
	// precedes each name, and may be empty.
	encodeColumns(qualifier string, columns []*Column) string
	// hasSeveralSpellings reports whether the session's settings affect the text of a column.
	hasSeveralSpellings(c *Column) bool
	// decode returns one column's value from a result of encodeColumns.
	decode(encoded string, i int, c *Column) string
	// encodeNumbers is like encodeColumns for numbers that are only compared, and that may be NULL.
	encodeNumbers(columns []*Column) string
	// concatenable makes a value fit to be joined with text in any collation.
	concatenable(value string) string
}

type holdSyntax interface {
	// HoldTime returns an expression for the time after an interval, as the table of holds stores it.
	HoldTime(after time.Duration) string
	// useHold adds the statements that put a hold in use. insert returns the statement that creates an empty hold.
	useHold(h holdWriter, insert func(usedBy string) string)
	// encodesAsHex reports whether encodeColumns has the column's value in hexadecimal.
	encodesAsHex(c *Column) bool
	// splitKey returns the values in a result of encodeColumns.
	splitKey(encoded string) []string
	// keyLiteral returns a value from splitKey as a literal of the column's present type. A hexadecimal value must
	// be decoded first.
	keyLiteral(c *Column, value string) (literal string, ok bool)
	// conversions returns what a value of a key may have become, if the server has converted the column to
	// its present type.
	conversions(c *Column, value string) []string
}
