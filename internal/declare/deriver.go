package declare

import "github.com/assent-tx/assent/internal/protocol/wire"

// Deriver returns a function that derives the locks of one operation from a payload, as the coordinator does.
func Deriver(d wire.Declaration) (func(Payload) ([]wire.DeclaredLock, error), error) {
	c, err := compile(d, "operation", true, func(string) error { return nil })
	if err != nil {
		return nil, err
	}
	return func(p Payload) ([]wire.DeclaredLock, error) { return c.appendLocks(nil, p, false, lockedParams) }, nil
}
