package sqlagent

import (
	"errors"
	"testing"
)

func TestRestartDelaysOnlyChangedOperations(t *testing.T) {
	c := newTestCatalog(t, newFile, false)
	c.versions.Store(&versions{current: c.versions.Load().current}) // as after a start
	c.unaffected, c.outage = []string{"added", "elsewhere", "same"}, errors.New("unreachable")
	c.expect(`{"op":"same"}`, "retry")

	c.outage = nil
	c.expect(`{"op":"same"}`, "NEW")
	c.expect(`{"op":"changed"}`, "retry")
	c.expect(`{"op":"elsewhere"}`, "retry") // another instance declares it

	c.outage = errors.New("unreachable")
	c.expect(`{"op":"added"}`, "NEW")
}
