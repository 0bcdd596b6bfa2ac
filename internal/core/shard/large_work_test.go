//go:build integration

package shard

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

// Ten times the branches must take about ten times the statements. Coverage counters count those, so the result does not
// depend on the machine or its load.
//
//tiers:deep
func TestLargeTransactionsTakeLinearWork(t *testing.T) {
	program := filepath.Join(t.TempDir(), "shard.test")
	build := exec.Command("go", "test", "-c", "-vet=off", "-covermode=count", "-coverpkg=../...", "-o", program)
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for _, shape := range largeShapes() {
		t.Run(shape.name, func(t *testing.T) {
			few, _ := countStatements(t, program, shape, 200)
			many, hottest := countStatements(t, program, shape, 2000)
			t.Logf("%d statements for each of 200 branches, %d for each of 2,000", few/200, many/2000)
			if many > 12*few { // leave room for sorting and binary searches
				t.Errorf("ten times the branches take %.1f times the statements, most of all at %s", float64(many)/float64(few), hottest)
			}
		})
	}
	for _, shape := range undoneShapes() {
		t.Run(shape.name, func(t *testing.T) {
			few, _ := countStatements(t, program, shape, 40)
			if many, hottest := countStatements(t, program, shape, 400); many > 100*few {
				t.Errorf("ten times the branches take %d times the statements, most of all at %s", many/few, hottest)
			}
		})
	}
}

// countStatements returns how many statements the core executes for one transaction, and the block with most of them.
func countStatements(t *testing.T, program string, shape largeShape, branches int) (total int, hottest string) {
	profile := filepath.Join(t.TempDir(), "profile")
	run := exec.Command(program, "-test.run=^TestLargeTransactions$/^"+shape.name+"$", "-test.coverprofile="+profile,
		"-large.branches="+strconv.Itoa(branches))
	if out, err := run.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	text, err := os.ReadFile(profile)
	if err != nil {
		t.Fatal(err)
	}
	most := 0
	for line := range strings.Lines(string(text)) {
		fields := strings.Fields(line) // the block, its statements, and how often it ran
		if len(fields) != 3 {
			continue
		}
		statements, _ := strconv.Atoi(fields[1])
		runs, _ := strconv.Atoi(fields[2])
		total += statements * runs
		if statements*runs > most {
			most, hottest = statements*runs, fields[0]
		}
	}
	if total < branches {
		t.Fatalf("the profile counts only %d statements", total)
	}
	return total, hottest
}
