package order

import (
	"slices"
	"strconv"
	"strings"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
)

// In most runs the broker takes followers, as the Kafka agent does: it stores a follower only once it has stored the
// predecessor. The auditor then checks the order in which the broker stores messages, since they are sent together.

// followerWaitUs is how long the broker waits for a predecessor.
const followerWaitUs = second

var (
	storedFollower    = situations.New("a follower was stored")
	foreignFollower   = situations.New("a follower's predecessor had another home")
	ownFollower       = situations.New("a follower's predecessor was in the same transaction")
	waitedFollower    = situations.New("a follower arrived before its predecessor")
	abandonedFollower = situations.New("the broker gave up on a follower")
	lostFollower      = situations.New("the call of a follower was lost")
	deposedFollower   = situations.New("a deposed leader sent a follower")
	restoredFollower  = situations.New("a restored message was sent as a follower")
	runPassedAbort    = situations.New("a follower was stored after a transaction had aborted in its queue")
	severalKeys       = situations.New("a message with several order keys was stored")
)

// drawOrder chooses a message's order keys, and returns its action.
func (w *world) drawOrder(m *message) *txn.Action {
	for again := w.Chance(90); again; again = w.Chance(10) {
		m.keys = append(m.keys, "order/"+strconv.Itoa(w.IntN(w.opt.Keys)))
	}
	slices.Sort(m.keys)
	m.keys = slices.Compact(m.keys)
	return &txn.Action{
		Name: "publish", Kind: txn.Retriable, Validate: true, Order: strings.Join(m.keys, txn.OrderSeparator),
		InRuns: w.opt.RunSlots > 0 && len(m.keys) == 1 && w.Chance(95), // the others are from before an upgrade
	}
}

// predecessor returns the message that a call must follow, or nil.
func (w *world) predecessor(c *shard.Call) *message {
	if c.AfterID.IsZero() {
		return nil
	}
	return w.byID[c.AfterID].messages[c.AfterBranch]
}

// awaitPredecessor calls then once the broker may store a follower, or gives up on it.
func (w *world) awaitPredecessor(m, ahead *message, then func(stored bool)) {
	untilUs := w.NowUs() + followerWaitUs
	var look func()
	look = func() {
		switch {
		case ahead.received || m.received:
			then(true)
		case w.NowUs() >= untilUs:
			w.Hit(abandonedFollower)
			then(false)
		default:
			w.Hit(waitedFollower)
			w.At(ms+w.UpTo(20*ms), look)
		}
	}
	look()
}

// auditFollower checks a follower's call.
func (w *world) auditFollower(from *replica, m, ahead *message, c *shard.Call) {
	if !c.InRuns || !slices.Equal(m.keys, ahead.keys) || len(m.keys) != 1 {
		w.Fail("%s follows %s, with which it cannot share a run", m, ahead)
	}
	if ahead.job.committedAt == 0 {
		w.Fail("%s follows %s, which has not committed", m, ahead)
	}
	switch {
	case ahead.job == m.job:
		w.Hit(ownFollower)
	case w.home(ahead.job.id) != from.log:
		w.Hit(foreignFollower)
	}
	if from.log.leader != from {
		w.Hit(deposedFollower)
	}
	if c.OriginalToken != "" {
		w.Hit(restoredFollower)
	}
}

// store lets the broker accept a message. A repeated message has no effect.
func (w *world) store(m *message, c *shard.Call) {
	if m.received {
		return
	}
	m.received = true
	w.auditListed(m)
	if len(m.keys) > 1 {
		w.Hit(severalKeys)
	}
	for _, key := range m.keys {
		if !c.AfterID.IsZero() {
			w.Hit(storedFollower)
			if w.key(key).aborted {
				w.Hit(runPassedAbort)
			}
		}
		w.auditEarlier(m, key, "stored", func(other *message) bool { return !other.received })
		w.auditStoredToken(m, key)
	}
}

// auditStoredToken checks that the tokens of a key rise in the order in which the broker stores its messages.
func (w *world) auditStoredToken(m *message, key string) {
	k := w.key(key)
	if w.messageStatus(m) != txn.BranchInOutbox { // a call that is in flight may still store a dropped message
		return
	}
	if k.stored != nil && m.token <= k.stored.token {
		w.Fail("%s was stored with the token %s, after %s with %s", m, m.token, k.stored, k.stored.token)
	}
	k.stored = m
}
