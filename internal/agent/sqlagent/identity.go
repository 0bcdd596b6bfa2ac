package sqlagent

import (
	"encoding/json"
	"strconv"

	"github.com/assent-tx/assent/internal/agent/sqlagent/change"
)

// These arguments come from the call rather than the payload. The name of a parameter cannot have a dot.
const (
	serviceArgument     = change.ServiceArgument
	transactionArgument = change.TransactionArgument
	positionArgument    = change.PositionArgument
)

// identityTypes has the type of each.
var identityTypes = map[string]string{serviceArgument: "string", transactionArgument: "uuid", positionArgument: "integer"}

// identify adds the service, the transaction's id and the operation's position in its branch to the arguments. A
// reservation stores them like any other, so an agent that does not know these names can end it.
func (a arguments) identify(service json.RawMessage, transaction string, position int) {
	a[serviceArgument] = service
	a[transactionArgument] = Quote(transaction)
	a[positionArgument] = strconv.AppendInt(nil, int64(position), 10)
}
