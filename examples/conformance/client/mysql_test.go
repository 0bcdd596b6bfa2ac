//go:build servers

package main

import (
	"os"
	"testing"

	"github.com/assent-tx/assent/internal/conformance/clientsuite"
	"github.com/assent-tx/assent/internal/test/support/mysqltest"
)

func TestMySQLConformance(t *testing.T) {
	dsn := "mysql://root@" + mysqltest.Start(t, mysqltest.Options{}).Address
	for _, r := range runSuite(t, clientsuite.Command([]string{os.Args[0], asProgram}), dsn, "^(own|named|join|pool):") {
		if r.Failure != "" || r.Skip != "" {
			t.Errorf("%s: %s%s", r.Name, r.Skip, r.Detail())
		}
	}
}
