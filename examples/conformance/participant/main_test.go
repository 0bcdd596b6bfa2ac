//go:build integration

package main

import (
	"os"
	"slices"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/assent-tx/assent/internal/conformance"
	"github.com/assent-tx/assent/internal/conformance/participantsuite"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
)

// asProgram is the argument that makes the test binary run the program.
const asProgram = "program"

func TestMain(m *testing.M) {
	if slices.Contains(os.Args[1:], asProgram) {
		main()
	}
	goleak.VerifyTestMain(m)
}

func TestGoSDKConforms(t *testing.T) {
	server := pgtest.Start(t, "max_prepared_transactions = 100")
	report, err := participantsuite.RunProgram(t.Context(), []string{os.Args[0], asProgram}, server.DSN("postgres"),
		conformance.Options{Parallel: 6, Timeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	undeclared := []string{"", "needs the feature terms", "needs the feature tokens"}
	for _, r := range report.Results {
		if r.Failure != "" || !slices.Contains(undeclared, r.Skip) {
			t.Errorf("%s: %s%s", r.Name, r.Skip, r.Detail())
		}
	}
	if left, err := server.Query(t.Context(), "postgres", `SELECT datname FROM pg_database WHERE datname LIKE 'assent%'`); err != nil || len(left) > 1 {
		t.Errorf("the temporary database is not dropped: %q, %v", left, err)
	}
	if t.Failed() {
		t.Log(report.Log)
	}
}
