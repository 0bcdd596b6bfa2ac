// Package publish is the part that the agents for message brokers share: the action "publish", its payload,
// and the meaning of its errors. An agent supplies a Broker, and the type of a message's destination.
//
//	{"messages":[{DESTINATION…, "value":…, "headers":{"type":"OrderPaid"}}]}
//
// The action has no undo, so the coordinator calls it after the commit and retries it until it succeeds.
// Validation runs before the commit, and is the only chance to abort the transaction.
package publish
