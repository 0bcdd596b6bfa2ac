//go:build integration

package local

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/assenttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// scenario has the fields of one block of a file that all SDKs share, which explains them.
type scenario map[string]string

func readScenarios(t *testing.T, file string) (all []scenario) {
	text, err := os.ReadFile("../../../../sdk/testdata/" + file)
	testkit.NoError(t, err)
	for block := range strings.SplitSeq(string(text), "\n\n") {
		s := scenario{"only": "all"}
		for line := range strings.Lines(block) {
			name, value, _ := strings.Cut(line, ":")
			s[name] = strings.TrimSpace(value)
		}
		if s["scenario"] != "" {
			all = append(all, s)
		}
	}
	return all
}

func (s scenario) selects(field, engine string) bool {
	return slices.ContainsFunc(strings.Fields(s[field]), func(selector string) bool {
		return slices.Contains([]string{"all", "go", engine, "go+" + engine}, selector)
	})
}

// numbers returns those from the first bound to the last.
func numbers(t *testing.T, bounds []string) (all []string) {
	first, err := strconv.Atoi(bounds[0])
	testkit.NoError(t, err)
	last, err := strconv.Atoi(bounds[len(bounds)-1])
	testkit.NoError(t, err)
	for n := first; n <= last; n++ {
		all = append(all, strconv.Itoa(n))
	}
	return all
}

// run calls RunLocal with the steps. Go has no nested transactions, and the SDK sees none of the statements.
func (s scenario) run(t *testing.T, client *assent.Client, local assent.LocalTx) error {
	steps, callback, hasCallback := strings.Cut(s["steps"], "; callback ")
	if hasCallback {
		local.BeforeCommit = func(ctx context.Context, _ *assent.Transaction) error {
			_ = local.Exec(ctx, callback)
			return nil
		}
	}
	return client.RunLocal(t.Context(), local, assent.Submission{}, func(ctx context.Context) error {
		return runSteps(ctx, t, local, steps, addRows)
	})
}

// runSteps calls rows for the steps add, insert and pay.
func runSteps(
	ctx context.Context, t *testing.T, local assent.LocalTx, steps string,
	rows func(ctx context.Context, local assent.LocalTx, verb string, rows []string) error,
) error {
	depth := 0
	for step := range strings.SplitSeq(steps, "; ") {
		switch words := strings.Fields(step); words[0] {
		case "nest":
			depth++
			testkit.NoError(t, local.Exec(ctx, fmt.Sprint("SAVEPOINT nested_", depth)))
		case "keep", "undo":
			verb := map[string]string{"keep": "RELEASE", "undo": "ROLLBACK TO"}[words[0]]
			testkit.NoError(t, local.Exec(ctx, fmt.Sprint(verb, " SAVEPOINT nested_", depth)))
			depth--
		case "add", "insert", "pay":
			if err := rows(ctx, local, words[0], numbers(t, words[1:])); err != nil {
				return err
			}
		case "fail":
			wantError(t, local.Exec(ctx, "SELECT missing FROM line"), "missing")
		default:
			if err := local.Exec(ctx, strings.TrimPrefix(step, "hidden ")); err != nil {
				return err
			}
		}
	}
	return nil
}

func addRows(ctx context.Context, local assent.LocalTx, verb string, rows []string) (err error) {
	for _, n := range rows {
		if verb != "pay" && err == nil {
			err = local.Exec(ctx, "INSERT INTO line VALUES ("+n+")")
		}
		if verb != "insert" && err == nil {
			err = assent.Add(ctx, assent.Operation{Service: "bank", Payload: n})
		}
	}
	return err
}

func (s *system) engine() string {
	return map[string]string{"pgx": "postgres", "mysql": "mysql"}[s.driver]
}

func (s *system) createLines(t *testing.T) {
	s.sql(t, "shop", `CREATE TABLE IF NOT EXISTS line (n int PRIMARY KEY)`, `GRANT SELECT, INSERT ON line TO app`)
}

func (s *system) savepointScenarios(t *testing.T) {
	engine := s.engine()
	s.createLines(t)
	for _, begin := range s.adapters(t) {
		for _, scenario := range readScenarios(t, "savepoints.txt") {
			if scenario.selects("only", engine) {
				t.Run(scenario["scenario"], func(t *testing.T) { s.checkScenario(t, scenario, engine, begin) })
			}
		}
	}
}

func (s *system) checkScenario(t *testing.T, scenario scenario, engine string, begin func() assent.LocalTx) {
	s.sql(t, "shop", `DELETE FROM line`)
	recorder := assenttest.NewRecorder(t)
	err := scenario.run(t, recorder.Client, begin())

	var want []string
	wantFailure := scenario.selects("rejected", engine) || scenario.selects("failed", engine)
	if !wantFailure {
		for rows := range strings.FieldsSeq(scenario["stored"]) {
			want = append(want, numbers(t, strings.Split(rows, "-"))...)
		}
	}
	stored := strings.Fields(s.sql(t, "shop", `SELECT n FROM line`))
	slices.Sort(want)
	slices.Sort(stored)
	if paid := paidFor(recorder.Submissions()); (err != nil) != wantFailure || !slices.Equal(paid, want) {
		t.Errorf("paid %v with the error %v, want %v and a failure: %t", paid, err, want, wantFailure)
	}
	if !slices.Equal(stored, want) && (!wantFailure || !strings.Contains(scenario["steps"], "COMMIT")) {
		t.Errorf("stored %v, want %v", stored, want)
	}
}

func (s *system) reserveFirstScenarios(t *testing.T) {
	s.createLines(t)
	for name, work := range s.pools(t) {
		for _, scenario := range readScenarios(t, "reserve_first.txt") {
			if scenario.selects("only", s.engine()) {
				t.Run(name+"/"+scenario["scenario"], func(t *testing.T) { s.checkReserveFirstScenario(t, scenario, work) })
			}
		}
	}
}

func (s *system) checkReserveFirstScenario(t *testing.T, scenario scenario, work pool) {
	s.sql(t, "shop", `DELETE FROM line`)
	ignoreAdd := func(ctx context.Context, local assent.LocalTx, verb string, rows []string) error {
		if verb == "pay" {
			wantError(t, addRows(ctx, local, verb, rows), "put the operation in its Submission")
			return nil
		}
		return addRows(ctx, local, verb, rows)
	}
	order := assent.NewID()
	steps := work(func(ctx context.Context, local assent.LocalTx, _ *assent.Transaction) error {
		return runSteps(ctx, t, local, scenario["steps"], ignoreAdd)
	})
	_, err := s.Client.ReserveFirst(t.Context(), payment(order), steps)

	want, payments := strings.Fields(scenario["stored"]), 1
	switch {
	case scenario.selects("rejected", s.engine()):
		want, payments = nil, 0
		if text := fmt.Sprint(err); !strings.Contains(text, "the function") && !strings.Contains(text, "Add is too late") {
			t.Errorf("error = %v, want one that names the mistake", err)
		}
		if scenario["scenario"] == "the function writes nothing" {
			wantError(t, err, "not the pool, and that its write matched a row")
		}
	case scenario.selects("failed", s.engine()):
		want, payments = nil, 0
		cause := "uplicate"
		if scenario["scenario"] == "the server closes the connection" {
			cause = "terminating connection"
		}
		wantError(t, err, cause)
	default:
		testkit.NoError(t, err)
	}
	s.want(t, order, 0, payments)
	stored := strings.Fields(s.sql(t, "shop", `SELECT n FROM line ORDER BY n`))
	if !slices.Equal(stored, want) && !strings.Contains(scenario["steps"], "COMMIT") {
		t.Errorf("stored %v, want %v", stored, want)
	}
}
