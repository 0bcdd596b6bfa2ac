package publish

import (
	"errors"
	"slices"
	"testing"
)

func TestSequencerResumesAtTheFailedMessage(t *testing.T) {
	s := NewSequencer[queue]()
	op := &Operation[queue]{Messages: []Message[queue]{{ID: "a"}, {ID: "b"}, {ID: "c"}}}
	for _, attempt := range []struct {
		failing string
		sent    []string
		err     string
	}{
		{"a", []string{"a"}, "no_destination: messages[0]: gone"},
		{"b", []string{"a", "b"}, "no_destination: messages[1] (messages[0] is already stored): gone"},
		{"b", []string{"b"}, "no_destination: messages[1] (messages[0] is already stored): gone"},
		{"c", []string{"b", "c"}, "no_destination: messages[2] (messages[0] to [1] are already stored): gone"},
		{"", []string{"c"}, ""},
		{"", []string{"a", "b", "c"}, ""}, // a completed operation is not remembered
	} {
		var sent []string
		err := s.Publish(op, func(m *Message[queue]) error {
			if sent = append(sent, m.ID); m.ID == attempt.failing {
				return Refuse(NoDestination, "gone")
			}
			return nil
		})
		if !slices.Equal(sent, attempt.sent) || (err == nil) != (attempt.err == "") || err != nil && (!IsRefusal(err) || err.Error() != attempt.err) {
			t.Fatalf("sent %v with error %v; want %v with %q", sent, err, attempt.sent, attempt.err)
		}
	}
}

func TestAtMessageDoesNotTurnAnOutageIntoARefusal(t *testing.T) {
	down := errors.New("down")
	if err := AtMessage(2, down); IsRefusal(err) || !errors.Is(err, down) || err.Error() != "messages[2]: down" {
		t.Errorf("got %v", err)
	}
}
