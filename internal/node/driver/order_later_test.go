package driver

import (
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// During an upgrade, a submission with order_later must work as one without it.
func TestOrderLaterNeedsAnOrderKeyAndItsLevel(t *testing.T) {
	shop := &txn.Service{Name: "shop", Identity: "0123abcd", Actions: []txn.ServiceAction{{Name: "publish"}, {Name: localcommit.PostgreSQLCheck}}}
	reg := &registry{}
	reg.byName.Set(shop.Name, &registryEntry{service: shop, offered: shop})
	for _, test := range []struct {
		level    uint32
		orderKey string
		want     bool
	}{{txn.LevelOrderLater, "order/17", true}, {txn.LevelOrderLater, "", false}, {txn.LevelOrderLater - 1, "order/17", false}} {
		p := &planner{reg: reg, level: test.level, shards: 1}
		b, err := p.begin(NewID(), &wire.Submission{
			Operations: []wire.Operation{{Service: "shop", Action: "publish", Payload: []byte("1"), Order: test.orderKey}},
			DecidedBy:  &wire.DecidedBy{Service: "shop", OrderLater: true},
		})
		if err != nil || b.OrderLater != test.want {
			t.Errorf("%+v: got %+v, %v", test, b, err)
		}
	}
}
