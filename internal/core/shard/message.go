package shard

import (
	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// MessageKind is the type of a Message.
type MessageKind uint8

// The kinds of messages between a transaction's home and its lock or order shards, and between the registry's shard and
// the others. Each comment starts with the sender.
const (
	MessageAsk         MessageKind = iota + 1 // home: lock Needs for Request; if Whole, release earlier locks first
	MessageGranted                            // lock shard: Request is granted, with Token
	MessageBlocked                            // lock shard: Request waits for Key in Mode, blocked by Behind
	MessageRefused                            // lock shard: Request is rejected, or must stop waiting if Waiting, as Text explains
	MessageRelease                            // home: release Service's keys, or the wait if Waiting, or else all
	MessageReleased                           // lock shard: the release is done
	MessageGiveWay                            // lock shard: the older Behind waits in Mode for Request's Key; Text
	MessageInquire                            // lock shard: has the transaction ended? If Waiting, it blocks another
	MessageDrain                              // registry: accept no new work for Service's Generation
	MessageDrained                            // other shard: the drain is recorded; Open transactions remain
	MessageReserve                            // home: join the order queues Keys, or move back to the ticket Token
	MessageReserved                           // order shard: the transaction has the ticket Token here
	MessageTurn                               // order shard: the transaction is the head of the queue Key, with the ticket Token
	MessageDequeue                            // home: the transaction leaves the queues Keys
	MessageRepeatTurns                        // home: it has a new leader, which knows of no turns
	MessageFence                              // registry: reject versions of Service's declarations below Token
	MessageFenced                             // other shard: it does; Open is 0 if no branch below that version remains
	MessageServiceBack                        // registry: Service has registered again without a change
	MessageStuck                              // home: the reservation at Service keeps failing to end
)

var messageNames = [...]string{
	MessageAsk: "ask", MessageGranted: "granted", MessageBlocked: "blocked", MessageRefused: "refused", MessageRelease: "release",
	MessageReleased: "released", MessageGiveWay: "give way", MessageInquire: "inquire", MessageDrain: "drain", MessageDrained: "drained",
	MessageReserve: "reserve", MessageReserved: "reserved", MessageTurn: "turn",
	MessageDequeue: "dequeue", MessageRepeatTurns: "repeat turns",
	MessageFence: "fence", MessageFenced: "fenced", MessageServiceBack: "service back", MessageStuck: "stuck",
}

// Valid reports whether the kind is one of the above.
func (k MessageKind) Valid() bool { return k >= MessageAsk && int(k) < len(messageNames) }

// String returns the kind's name, or "unknown" for a kind that only a later version sends.
func (k MessageKind) String() string {
	if !k.Valid() {
		return "unknown"
	}
	return messageNames[k]
}

// Message is sent from one shard's leader to another's. It may be lost, duplicated, delayed or reordered, so
// a sender that needs a response resends it.
type Message struct {
	Kind       MessageKind `json:"Kind"`
	From       uint32      `json:"From"`       // the sending shard
	To         uint32      `json:"To"`         // the receiving shard
	ID         txnid.ID    `json:"ID"`         // the transaction; zero for drains and probes
	Request    uint32      `json:"Request"`    // the home's request number at that shard; stale ones are ignored
	AgeMs      uint64      `json:"AgeMs"`      // ask: when the transaction's first attempt began
	Whole      bool        `json:"Whole"`      // ask: the transaction is one-shot; see MessageAsk
	Needs      []lock.Need `json:"Needs"`      // ask: the folded lock set, in key order
	Token      uint64      `json:"Token"`      // granted: the fencing token; release: the sender's grant counter
	Service    string      `json:"Service"`    // the service concerned; in release and released, empty means all
	Waiting    bool        `json:"Waiting"`    // release, released, refused, inquire: about a wait; MessageGiveWay: a deadlock victim
	Key        string      `json:"Key"`        // blocked, give way: the key, including its service
	Mode       string      `json:"Mode"`       // blocked, give way: a name that lock.ParseMode accepts
	Behind     []txnid.ID  `json:"Behind"`     // blocked: some of the blockers; give way: the older transaction
	Text       string      `json:"Text"`       // human-readable explanation
	Generation uint64      `json:"Generation"` // drain, drained: the registration; others are not affected
	Open       int         `json:"Open"`       // drained: open transactions with a branch at the service

	Keys []string `json:"Keys,omitzero"` // reserve, dequeue: sorted order keys, including their service
}

func (*Message) event() {}

// ServiceBack reports that a service was registered again. Some of its branches in backoff are retried
// immediately.
type ServiceBack struct{ Name string }

func (*ServiceBack) event() {}
