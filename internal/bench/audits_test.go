//go:build deep

package bench

import (
	"context"
	"strings"
	"testing"
)

// eventsOfOneKey commits two events with the same key.
func eventsOfOneKey(l *eventLog) (first, second *event) {
	first = l.begin()
	l.end(first, true)
	for {
		second = l.begin()
		if l.end(second, second.key == first.key); second.key == first.key {
			return first, second
		}
	}
}

func TestEventAuditDetectsLostRepeatedAndReorderedEvents(t *testing.T) {
	for _, c := range []struct {
		received     string // 1 and 2 are the committed events, and x is a changed copy of the first
		allowRepeats bool
		outstanding  int
		want         string
	}{
		{received: "12"},
		{received: "1", outstanding: 1},
		{received: "21", outstanding: 1, want: "before event 0"},
		{received: "121", want: "twice"},
		{received: "121", allowRepeats: true},
		{received: "21", allowRepeats: true, outstanding: 1, want: "before event 0"},
		{received: "x", outstanding: 2, want: "no client sent"},
	} {
		l := newEventLog(64, c.allowRepeats)
		first, second := eventsOfOneKey(l)
		values := map[rune]string{'1': first.value, '2': second.value, 'x': strings.Replace(first.value, "xx", "xy", 1)}
		for _, name := range c.received {
			l.receive([]byte(values[name]))
		}
		n, err := l.outstanding()
		if n != c.outstanding || (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: %d outstanding, %v", c, n, err)
		}
	}
}

func TestEventAuditRejectsEventsThatDidNotCommit(t *testing.T) {
	for _, receivedFirst := range []bool{true, false} {
		l := newEventLog(0, false)
		e := l.begin()
		if receivedFirst {
			l.receive([]byte(e.value))
		}
		if l.end(e, false); !receivedFirst {
			l.receive([]byte(e.value))
		}
		if _, err := l.drain(t.Context()); err == nil {
			t.Errorf("received first: %v; the audit passed", receivedFirst)
		}
	}
}

type fixedBank struct {
	bank
	transfers string
	balance   int
}

func (k fixedBank) read(context.Context) ([]string, int, error) {
	return strings.Fields(k.transfers), k.balance, nil
}

func TestBankAuditDetectsMismatchedTransfersAndBalances(t *testing.T) {
	for want, second := range map[string]fixedBank{
		"":                    {transfers: "b a", balance: -2},
		"has 1 transfers":     {transfers: "a", balance: -1},
		"sum to -3":           {transfers: "a b", balance: -3},
		"different transfers": {transfers: "a c", balance: -2},
	} {
		w := &bankWorkload{banks: []bank{fixedBank{transfers: "a b", balance: 2}, second}}
		if err := w.compare(t.Context(), 2); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v, want %q", second, err, want)
		}
	}
}

func TestInvalidDSNsDoNotRevealPasswords(t *testing.T) {
	for _, dsn := range []string{"%s://app:hunter2/x@127.0.0.1:1", "%s://app:hunter2%zz@127.0.0.1:1", "app:hunter2@tcp(127.0.0.1:1"} {
		for kind, scheme := range map[string]string{"mysql": "mysql", "redis": "redis", "kafka": "kafka", "nats": "nats", "rabbitmq": "amqp"} {
			var err error
			if text := strings.Replace(dsn, "%s", scheme, 1); IsQueue(kind) {
				_, err = brokerKinds[kind](t.Context(), text, "name")
			} else {
				_, err = bankKinds[kind](t.Context(), text, 0, 1)
			}
			if err == nil || strings.Contains(err.Error(), "hunter2") {
				t.Errorf("%s, %s: %v", kind, dsn, err)
			}
		}
	}
}
