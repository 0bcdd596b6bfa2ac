package fixture

import "github.com/assent-tx/assent/internal/protocol/wire"

const everything wire.ListState = "all"

var (
	query  = wire.ListQuery{State: "in_doubt", Service: "active"} // want "wire.ListState"
	labels = map[wire.MemberState]string{"up": "Up"}              // want "wire.MemberState"
	cast   = wire.ServiceState("draining")                        // want "wire.ServiceState"
)

func ended(t *wire.Transaction) bool {
	switch t.Branches[0].State {
	case wire.BranchDone, "undone": // want "wire.BranchState"
		return t.State != ""
	}
	return t.State == "comitted" // want "wire.TxnState"
}
