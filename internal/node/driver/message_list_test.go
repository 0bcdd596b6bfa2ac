package driver

import (
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

func TestOnlyABrokersMessagesWithoutAnOrderAreListed(t *testing.T) {
	broker := &txn.Service{Broker: "nats:1"}
	kafka := &txn.Service{Actions: []txn.ServiceAction{{Name: "publish", OrderBy: wire.OrderByKafkaKey}}}
	for name, test := range map[string]struct {
		service *txn.Service
		op      wire.Operation
		want    bool
	}{
		"plain":              {broker, wire.Operation{}, true},
		"word in a value":    {broker, wire.Operation{Payload: []byte(`{"messages":[{"value":{"unordered":true}}]}`)}, true},
		"record without key": {kafka, wire.Operation{Payload: []byte(`{"messages":[{"topic":"t"}]}`)}, true},
		"record with key":    {kafka, keyedRecords("a"), false},
		"HTTP receiver":      {&txn.Service{}, wire.Operation{}, false},
		"unordered":          {broker, wire.Operation{Payload: []byte(`{"unordered":true}`)}, false},
		"delayed":            {broker, wire.Operation{Delay: time.Second}, false},
		"after":              {broker, wire.Operation{After: []uint32{}}, false},
	} {
		a := &txn.Action{Name: "publish", Kind: txn.Retriable}
		if new(messageOrdering).apply(0, &test.op, a, test.service); a.InOrder != test.want {
			t.Errorf("%s: listed is %t", name, a.InOrder)
		}
	}
}

func TestListsNeedEveryInstanceAndTime(t *testing.T) {
	instance := func(orderBy string) *txn.Service {
		return &txn.Service{Actions: []txn.ServiceAction{{Name: "publish", OrderBy: orderBy}}}
	}
	for name, change := range map[string]func(*registryEntry){
		"":               func(*registryEntry) {},
		"an older agent": func(e *registryEntry) { e.service.Instances = append(e.service.Instances, instance("")) },
		"declared rate":  func(e *registryEntry) { e.service.CallsPerSecond = 1 },
		"short timeout":  func(e *registryEntry) { e.endpoint.Actions["publish"] = rm.Action{Timeout: wire.ListWait} },
	} {
		e := &registryEntry{service: instance(wire.OrderByList)}
		e.service.Instances = []*txn.Service{instance(wire.OrderByList)}
		e.endpoint.Actions = map[string]rm.Action{"publish": {Timeout: time.Minute}}
		change(e)
		c := &rm.Call{Phase: rm.Do}
		if c.Action = "publish"; e.takesLists(c) != (name == "") {
			t.Errorf("%q: takesLists is %t", name, e.takesLists(c))
		}
	}
}
