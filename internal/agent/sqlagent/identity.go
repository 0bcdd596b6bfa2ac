package sqlagent

import (
	"encoding/json"
	"strconv"

	"github.com/assent-tx/assent/internal/agent/sqlagent/change"
)

// These arguments come from the call rather than the payload. Their names cannot collide with a parameter's name, which
// cannot have a dot.
const (
	serviceArgument     = change.ServiceArgument
	transactionArgument = change.TransactionArgument
	positionArgument    = change.PositionArgument
)

// identityTypes has the type of each argument that comes from the call.
var identityTypes = map[string]string{serviceArgument: "string", transactionArgument: "uuid", positionArgument: "integer"}

// identify adds three arguments: the service, the transaction's id, and the operation's position in its branch. A
// reservation stores these arguments like all other arguments. An agent that does not know their names can therefore
// still end the reservation.
func (a arguments) identify(service json.RawMessage, transaction string, position int) {
	a[serviceArgument] = service
	a[transactionArgument] = Quote(transaction)
	a[positionArgument] = strconv.AppendInt(nil, int64(position), 10)
}
