package wire

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/reason"
)

// ByOperator reports whether an operator has rolled the transaction back.
func (a *Abort) ByOperator() bool {
	return a.Reason == reason.ClientRollback && strings.HasPrefix(a.Message, reason.OperatorRollback)
}

// CountedAsLost reports whether an operator has recorded that the service lacks the changes of this committed branch.
func (b *Branch) CountedAsLost() bool {
	return b.Hazard == "rolled_back" && b.Settlement != nil && b.Settlement.Outcome == b.Hazard
}

// DescribePosition says what the position of a refused operation counts, in an abort with the given reason and service.
func DescribePosition(index int, why reason.Code, service string) string {
	counted := "operations"
	if why == reason.ActionRefused {
		counted = "actions"
	}
	return fmt.Sprintf("position %d among the %s at %s, counted from 0", index, counted, cmp.Or(service, "its service"))
}
