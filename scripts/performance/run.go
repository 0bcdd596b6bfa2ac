package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

const (
	workDir = "bin/performance" // the programs, and each benchmark's full report
	e2eDir  = "internal/test/e2e"
)

// programs holds absolute paths, because the tests run in their package's directory.
type programs struct{ root, self, assent, tpcc, tests string }

func build(ctx context.Context, withTests bool) (programs, error) {
	root, err := os.Getwd()
	if err != nil {
		return programs{}, err
	}
	self, err := os.Executable()
	if err != nil {
		return programs{}, err
	}
	dir := filepath.Join(root, workDir)
	p := programs{root, self, filepath.Join(dir, "assent"), filepath.Join(dir, "tpcc"), filepath.Join(dir, "e2e.test")}
	builds := [][]string{{"build", "-o", p.assent, "./cmd/assent"}}
	if withTests {
		builds = append(builds, []string{"build", "-o", p.tpcc, "./scripts/performance/tpcc"})
		builds = append(builds, []string{"test", "-c", "-vet=off", "-tags", "integration,deep", "-o", p.tests, "./" + e2eDir})
	}
	for _, args := range builds {
		if output, err := exec.CommandContext(ctx, "go", args...).CombinedOutput(); err != nil {
			return p, fmt.Errorf("go %s: %w\n%s", strings.Join(args, " "), err, output)
		}
	}
	return p, nil
}

// command holds arguments for the end-to-end tests' binary, whose BenchmarkCommand starts the servers.
type command struct {
	args  string
	short string // appended in a trial, where the last value of a flag counts
}

const (
	withServers = "-test.run ^$ -test.bench ^BenchmarkCommand$ -test.benchtime 1x "
	shortRounds = "--rounds 1 --duration 500ms --warmup 100ms"
)

// defaultFlags asks for three rounds of five seconds. Later flags override it.
const defaultFlags = " --output json --rounds 3 --duration 15s --warmup 2s "

func assentBench(flags string) command {
	return command{withServers + "{assent} bench" + defaultFlags + flags, shortRounds}
}

// experiment runs one of the experiments, whose name args begins with.
func experiment(args string) command {
	name, flags, _ := strings.Cut(args, " ")
	short := shortRounds + " --records 1000"
	if name == "idempotency" {
		short += " --duration 4s" // a shorter round may archive nothing
	}
	return command{withServers + "{performance} experiment " + name + " --assent {assent}" + defaultFlags + flags, short}
}

// execute runs a benchmark, and returns its standard output.
func (p programs) execute(ctx context.Context, b benchmark, trial bool) (string, error) {
	args := strings.Fields(b.command.args)
	if trial {
		args = append(args, strings.Fields(b.command.short)...)
	}
	paths := strings.NewReplacer("{root}", p.root, "{performance}", p.self, "{assent}", p.assent, "{tpcc}", p.tpcc)
	for i := range args {
		args[i] = paths.Replace(args[i])
	}
	// Unlike a pipe, a file does not make Run wait for processes that a failed benchmark left behind.
	report, err := os.Create(filepath.Join(workDir, b.name+".txt"))
	if err != nil {
		return "", err
	}
	defer report.Close()
	cmd := exec.CommandContext(ctx, p.tests, args...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = e2eDir, report, os.Stderr
	runErr := cmd.Run()
	output, err := os.ReadFile(report.Name())
	return string(output), errors.Join(runErr, err)
}
