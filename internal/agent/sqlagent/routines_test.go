package sqlagent

import (
	"testing"

	"github.com/assent-tx/assent/participant"
)

func (c *testCatalog) declaresWrite() bool {
	return c.Declare(participant.Registration{}).Operations["a"].Writes
}

func TestWriteUnderSharedKeysIsDeclared(t *testing.T) {
	for operation, want := range map[string]bool{
		`statements: [{sql: INSERT INTO t VALUES (1)}]`:                 true,
		`statements: [{sql: INSERT INTO t VALUES (1)}], writes: false`:  true,
		`statements: [{sql: SELECT * FROM paying}], writes: true`:       true,
		`statements: [{sql: SELECT pay(1)}]`:                            true,
		`statements: [{sql: SELECT 1}, {sql: CALL PAY /* all */ (1)}]`:  true,
		`statements: [{sql: 'SELECT id, abs(bank."Pay"(id)) FROM t'}]`:  true,
		`statements: [{sql: SELECT pay(1)}], writes: false`:             false,
		`statements: [{sql: SELECT balance(1)}]`:                        false,
		`statements: [{sql: "SELECT pay, (1), 'pay(1)' -- or pay(1)"}]`: false,
	} {
		c := newTestCatalog(t, oldFile, false)
		c.writing = []string{"Pay"}
		c.write("operations: {a: {locks: [{key: k, mode: shared}], "+operation+"}}", 2)
		if got := c.declaresWrite(); got != want || c.lastError != "" || len(c.disabledOperations()) > 0 {
			t.Errorf("%s: writes = %t, want %t; error %q; disabled operations %q", operation, got, want, c.lastError, c.disabledOperations())
		}
	}
}

func TestRegistrationFollowsAFunction(t *testing.T) {
	c := newTestCatalog(t, "operations: {a: {locks: [{key: k, mode: shared}], statements: [{sql: SELECT pay(1)}]}}", false)
	registered, registrations := false, 0
	c.onRegister = func() error {
		registered, registrations = c.declaresWrite(), registrations+1
		return nil
	}
	for i, step := range []struct {
		writing       []string
		registrations int
	}{{nil, 0}, {[]string{"pay"}, 1}, {[]string{"pay"}, 1}, {nil, 2}} {
		c.writing = step.writing
		c.rederive(t.Context())
		if c.redeclare(t.Context()); registered != (step.writing != nil) || registrations != step.registrations {
			t.Errorf("step %d: writes = %t after %d registrations", i, registered, registrations)
		}
	}
}
