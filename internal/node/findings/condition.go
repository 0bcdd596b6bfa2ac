package findings

import (
	"strings"
	"unicode"
)

// Condition returns the remedy's case as it is shown, such as "If it is down". Without the "If", an operator would
// take the case for a diagnosis, and the advice for an order.
func (r Remedy) Condition() string {
	first, _, _ := strings.Cut(r.Case, " ")
	isName := first == "Assent" || strings.LastIndexFunc(first, unicode.IsUpper) > 0
	if isName {
		return "If " + r.Case
	}
	return "If " + strings.ToLower(first) + r.Case[len(first):]
}
