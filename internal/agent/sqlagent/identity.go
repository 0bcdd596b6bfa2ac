package sqlagent

import "strconv"

// These arguments come from the call rather than the payload. The name of a parameter cannot have a dot.
const (
	transactionArgument = "assent.transaction"
	positionArgument    = "assent.position"
)

// identityTypes has the type of each.
var identityTypes = map[string]string{transactionArgument: "uuid", positionArgument: "integer"}

// identify adds the transaction's id and the operation's position in its branch to the arguments. A reservation stores
// them like any other, so an agent that does not know these names can end it.
func (a arguments) identify(transaction string, position int) {
	a[transactionArgument] = Quote(transaction)
	a[positionArgument] = strconv.AppendInt(nil, int64(position), 10)
}
