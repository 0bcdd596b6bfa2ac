package main

import (
	"testing"

	"github.com/assent-tx/assent/internal/test/support/porttest"
)

func TestDSNOfAnotherDatabaseNamesItsKind(t *testing.T) {
	address := porttest.Address(t)
	for scheme, kind := range map[string]string{"mysql": "mysql", "MariaDB": "mysql", "rediss": "redis"} {
		_, _, errText := assent(t, "", "agent", "finish", "--coordinator", "http://"+address, "--dsn", scheme+"://"+address+"/0")
		wantTexts(t, errText, "--kind "+kind)
	}
}
