package refusal

import (
	"errors"
	"math"
)

// Position identifies the refused operation among those of its service. The zero value means that it is unknown, and any
// other is the operation's index plus one. That form is stored, and sent between nodes.
type Position uint32

// At returns the position of the operation with an index from 0. It is unknown if no operation can have that index.
func At(index int) Position {
	if index < 0 || index >= math.MaxInt32 {
		return 0
	}
	return Position(index + 1)
}

// AtOptional is like At for the form that the APIs use, in which nil means unknown.
func AtOptional(index *int) Position {
	if index == nil {
		return 0
	}
	return At(*index)
}

// Index reverses AtOptional.
func (p Position) Index() *int {
	if p == 0 {
		return nil
	}
	return new(int(p) - 1)
}

// PositionOf returns the position of the operation that has caused err, if err wraps an error that knows it.
func PositionOf(err error) Position {
	var located interface{ RefusedOperation() int }
	if !errors.As(err, &located) {
		return 0
	}
	return At(located.RefusedOperation())
}
