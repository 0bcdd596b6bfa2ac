package publish

import (
	"bytes"
	"context"
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/participant"
)

// listStartWindow is how long a call may begin further operations of its list. The rest of wire.ListWait is for the last one,
// so that a slow broker's message is not abandoned and then duplicated.
const listStartWindow = wire.ListWait / 4

// listIn returns the operations of a call whose body is a list, or nil; see wire.OrderByList.
func listIn(c *participant.Call) (list []wire.ListedMessage) {
	body := c.Operations[0]
	if !bytes.HasPrefix(body, []byte("[")) || jsonv2.Unmarshal(body, &list) != nil || len(list) < 2 || list[0].Branch != c.Branch {
		return nil
	}
	return list
}

// publishList publishes a list in order. It reports only the first operation's error. The coordinator sends a later
// operation that fails in a call of its own, and so learns that operation's error.
func (p *Publisher[D]) publishList(ctx context.Context, c *participant.Call, list []wire.ListedMessage) (json.RawMessage, error) {
	ops := make([]*Operation[D], 0, len(list))
	for i, m := range list {
		one := *c
		one.Branch, one.Operations = m.Branch, []json.RawMessage{m.Payload}
		op, err := Decode[D](&one)
		if err != nil && i == 0 {
			return nil, p.failed(c, err)
		} else if err != nil {
			break
		}
		ops = append(ops, op)
	}
	if broker, ok := p.broker.(interface {
		Pipeline(context.Context, []*Operation[D])
	}); ok {
		broker.Pipeline(ctx, ops)
	}
	began := time.Now()
	if err := p.publish(ctx, ops[0]); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithDeadline(ctx, began.Add(wire.ListWait))
	defer cancel()
	var result wire.ListResult
	for _, op := range ops[1:] {
		if time.Since(began) > listStartWindow || p.publish(ctx, op) != nil {
			break
		}
		result.AlsoStored++
	}
	return jsonv2.Marshal(result)
}
