package wire

import (
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/protocol/reason"
)

// OrderByKafkaKey is a value of Action.OrderBy. The payload has Kafka records, and each record's topic and key
// make an order key.
const OrderByKafkaKey = "kafka_key"

// checkOrdering rejects an invalid OrderBy or RunURL.
func (a *Action) checkOrdering(at string) error {
	if a.OrderBy != "" && a.OrderBy != OrderByKafkaKey && a.OrderBy != OrderByList {
		return reason.InField(reason.New(reason.InvalidService, `use "`+OrderByKafkaKey+`", or omit the field`,
			"%.80q is not a rule for order keys", a.OrderBy), at+".order_by")
	}
	switch {
	case a.RunURL == "":
		return nil
	case IsGRPC(a.DoURL):
		return reason.InField(reason.New(reason.InvalidService, "omit it", "it applies only to HTTP actions"), at+".run")
	case a.RunURL == a.DoURL:
		return reason.InField(reason.New(reason.InvalidService, "use a URL that only a receiver of runs serves",
			`"run" equals "do", so a receiver that ignores predecessors could get followers`), at+".run")
	}
	if err := checkURL(a.RunURL); err != nil {
		return reason.InField(err, at+".run")
	}
	return nil
}

// OrderKeys returns the order keys of a message.
func (b *Branch) OrderKeys() []string {
	if b.Order == "" {
		return nil
	}
	return strings.Split(b.Order, "\n")
}

// FirstOrderKey returns the first of OrderKeys, or "".
func (b *Branch) FirstOrderKey() string {
	first, _, _ := strings.Cut(b.Order, "\n")
	return first
}

// SeveralOrderKeys returns OrderKeys if there is more than one.
func (b *Branch) SeveralOrderKeys() []string {
	if b.FirstOrderKey() == b.Order {
		return nil
	}
	return b.OrderKeys()
}

// OrderLag describes the order key of a service whose messages have waited the longest behind others. It is zero if none wait.
type OrderLag struct {
	Key    string    `json:"Key,omitzero"`    // without the service's name
	Head   string    `json:"Head,omitzero"`   // the transaction for which the others wait
	Behind int       `json:"Behind,omitzero"` // how many transactions wait
	Since  time.Time `json:"Since,omitzero"`  // the first of them has waited at least since then
	Moved  time.Time `json:"Moved,omitzero"`  // when the head last changed; zero if it has not since then
	// BlockedKeys counts all the service's keys at which transactions wait behind a head that does not change.
	BlockedKeys int `json:"BlockedKeys,omitzero"`
}

// add merges the view of another shard.
func (l *OrderLag) add(other *OrderLag) {
	blocked := l.BlockedKeys + other.BlockedKeys
	if other.Key != "" && (l.Key == "" || other.Since.Before(l.Since)) {
		*l = *other
	}
	l.BlockedKeys = blocked
}
