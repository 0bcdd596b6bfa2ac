package wire

import (
	"encoding/json/jsontext"
	"time"
)

// An action with OrderByList takes consecutive messages of one transaction in one do. The call is that of the first message,
// and its body is an array of ListedMessage, which begins with that message. The receiver stores them in order, and reports those
// before the first failure. The call succeeds if the first message is stored, and its result is a ListResult.

// OrderByList is the Action.OrderBy of an agent that takes such lists. It derives no order keys.
const OrderByList = "list"

// ListWait is how long a receiver may work on the messages behind the first. A message that hangs must not make the call
// time out, because the stored messages would then be sent again.
const ListWait = time.Second

// ListedMessage is one operation in a list.
type ListedMessage struct {
	Branch  uint32         `json:"branch"` // 1-based
	Payload jsontext.Value `json:"payload"`
}

// ListResult says how many messages behind the first are stored.
type ListResult struct {
	AlsoStored uint `json:"also_stored"`
}
