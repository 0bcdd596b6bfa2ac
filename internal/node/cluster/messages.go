package cluster

import (
	"context"
	"time"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/node/cluster/peer"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/node/replog"
)

// Messages between shards normally travel on the stream to the other node. A message is sent as JSON in a gRPC call
// instead if it is too large for a stream's frame, if it needs a relay, or if there is no stream. Nodes of older
// versions have no streams.
//
// A call carries a batch of whatever is queued. Batches are also limited in bytes,
// because a message that requests the maximum number of long keys takes several megabytes, and a call must
// fit in peer.MaxCallBytes.
const (
	maxBatch        = 128
	maxBatchBytes   = 1 << 20 // a soft limit: the last message may take a batch beyond this size
	outboxMessages  = 8192
	messagesTimeout = 2 * time.Second
)

// Send implements driver.Peers.
func (c *Cluster) Send(m *shard.Message) {
	to := c.leader(m.To)
	if to == "" || to == c.self.Member || c.cfg.Port == nil {
		return // drop the message; the sending shard will resend it
	}
	if c.via(to) == "" {
		var buf [256]byte // enough for most messages
		if c.cfg.Port.Post(to, appendMessage(buf[:0], m)) {
			return
		}
	}
	c.mu.Lock()
	queue := c.outboxes[to]
	if queue == nil && c.ctx.Err() == nil {
		queue = make(chan *shard.Message, outboxMessages)
		c.outboxes[to] = queue
		c.wg.Go(func() { c.sendBatches(to, queue) })
	}
	c.mu.Unlock()
	copied := *m
	select {
	case queue <- &copied:
	default: // the queue is full, so drop the message; the sending shard will resend it
	}
}

func (c *Cluster) sendBatches(to string, queue <-chan *shard.Message) {
	for {
		select {
		case first := <-queue:
			body, n := encodeBatch(first, queue)
			ctx, cancel := context.WithTimeout(c.ctx, messagesTimeout+replog.LinkTime(len(body)))
			if _, err := c.send(ctx, to, "messages", body); err != nil {
				c.log.Debug("messages between shards were lost", "to", to, "messages", n, "error", err)
			}
			cancel()
		case <-c.ctx.Done():
			return
		}
	}
}

// encodeBatch encodes first and the messages queued after it as one batch.
func encodeBatch(first *shard.Message, queue <-chan *shard.Message) (body []byte, n int) {
	body = append([]byte{'['}, encode(first)...)
	for n = 1; n < maxBatch && len(body) < maxBatchBytes && len(queue) > 0; n++ {
		body = append(append(body, ','), encode(<-queue)...)
	}
	return append(body, ']'), n
}

func (c *Cluster) handleMessages(_ context.Context, from peer.Caller, body []byte) ([]byte, error) {
	r := c.running.Load()
	if r == nil || from.Foreign {
		return nil, errNotStarted
	}
	var batch []*shard.Message
	if err := decode(body, &batch); err != nil {
		return nil, err
	}
	for _, m := range batch {
		if m != nil {
			r.driver.Post(m)
		}
	}
	return nil, nil
}

// ReceiveMessage is the peer.MessageHandler for messages between shards.
func (c *Cluster) ReceiveMessage(encoded []byte) error {
	m, err := parseMessage(encoded)
	if r := c.running.Load(); err == nil && r != nil {
		r.driver.Post(m)
	}
	return err
}

var (
	_ driver.Peers         = (*Cluster)(nil)
	_ replog.SharedNetwork = (*peer.Port)(nil)
)
