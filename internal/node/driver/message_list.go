package driver

import (
	"bytes"
	"encoding/json/v2"
	"strconv"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// This file decides which messages keep their listed order, and sends them in one call; see listed_order.go in package shard.

// keepsListedOrder reports whether a message is for a broker, and specifies no order of its own. Other receivers are exempt,
// because their calls may be slow and are expected to run concurrently.
func keepsListedOrder(op *wire.Operation, a *txn.Action, v *txn.Service) bool {
	orderBy, _ := v.OrderingOf(a.Name)
	return (v.Broker != "" || orderBy != "") && a.Order == "" && op.Delay == 0 && op.After == nil && !isUnordered(op.Payload)
}

func isUnordered(payload []byte) bool {
	var p struct {
		Unordered bool `json:"unordered"`
	}
	return bytes.Contains(payload, []byte(`"unordered"`)) && json.Unmarshal(payload, &p) == nil && p.Unordered
}

// takesLists reports whether a call may carry several messages. Each message must count against a declared rate.
func (e *registryEntry) takesLists(c *rm.Call) bool {
	for _, instance := range e.service.EachInstance() {
		if a := instance.Action(c.Action); a != nil && a.OrderBy != wire.OrderByList {
			return false
		}
	}
	return e.service.CallsPerSecond == 0 && e.endpoint.Timeout(c) >= 2*wire.ListWait
}

// addList adds the offered messages to a call if its receiver takes them, and returns those that it has added.
func (e *registryEntry) addList(c *rm.Call, offered []shard.ListedMessage) []shard.ListedMessage {
	if len(offered) == 0 || !e.takesLists(c) {
		return nil
	}
	// An encoder would validate the payloads again, and could change their bytes.
	add := func(body []byte, branch uint32, payload []byte) []byte {
		body = strconv.AppendUint(append(body, `{"branch":`...), uint64(branch), 10)
		return append(append(append(body, `,"payload":`...), payload...), '}')
	}
	body := add([]byte{'['}, c.Branch, c.Operations[0])
	for _, m := range offered {
		body = add(append(body, ','), m.Branch+1, m.Payload)
	}
	c.Operations = [][]byte{append(body, ']')}
	return offered
}

// alsoStored returns those of the added messages that a response reports as stored.
func alsoStored(added []shard.ListedMessage, res *rm.Result) []shard.ListedMessage {
	if len(added) == 0 || res.Kind != rm.Executed || len(res.Results) == 0 {
		return nil
	}
	var result wire.ListResult
	if json.Unmarshal(res.Results[0], &result) != nil || result.AlsoStored > uint(len(added)) {
		return nil
	}
	return added[:result.AlsoStored]
}
