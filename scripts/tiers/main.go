// Command tiers runs and audits the tiers of tests for the Makefile (docs/internals/testing.md). Run it in the
// repository's root.
//
//	tiers run FILE COMMAND...  runs a `go test -json` command, prints a summary, and adds the timings to FILE
//	tiers check TIER FILE...   fails unless the timings show that every test of the tier has passed
//	tiers packages FILTER...   prints the packages of the main module that have a test that passes all filters
//	tiers select FILTER...     prints the arguments with which `go test` runs those tests
//
// A filter is a tier, "race", "slowrace", "matrix", or a directory such as ./internal/core, which includes those below it.
// A minus in front negates it.
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
)

func main() {
	if err := dispatch(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "tiers:", err)
		os.Exit(1)
	}
}

var errUsage = errors.New("usage: tiers (run FILE COMMAND... | check TIER FILE... | packages FILTER... | select FILTER...)")

func dispatch(args []string) error {
	if len(args) < 2 {
		return errUsage
	}
	if args[0] == "run" && len(args) > 2 {
		return run(args[1], args[2:])
	}
	tests, err := inventory(".", runtime.GOOS)
	if err != nil {
		return err
	}
	switch args[0] {
	case "check":
		if tests, err = filter(tests, args[1]); err != nil {
			return err
		}
		return check(tests, args[1], args[2:])
	case "packages", "select":
		if tests, err = filter(tests, slices.Concat(args[1:], otherModules)...); err != nil {
			return err
		}
		arguments := packagesOf(tests)
		if args[0] == "select" {
			arguments = append(arguments, "-run", pattern(tests))
		}
		_, err = fmt.Fprintln(os.Stdout, strings.Join(arguments, "\n"))
		return err
	}
	return errUsage
}

func run(file string, command []string) error {
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	timings, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	defer timings.Close()
	ctx, kill := context.WithCancel(context.Background())
	defer kill()
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Stderr = os.Stderr
	events, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	if err = report(events, os.Stdout, timings); err != nil {
		kill()
	}
	return errors.Join(err, cmd.Wait())
}

func check(tests []test, tier string, files []string) error {
	var timings bytes.Buffer
	for _, file := range files {
		content, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		timings.Write(content)
	}
	list, err := unproven(tests, tier, &timings)
	if err != nil {
		return err
	}
	if len(list) > 0 {
		return fmt.Errorf("the %s tier is incomplete:\n%s", tier, strings.Join(list, "\n"))
	}
	_, err = fmt.Fprintf(os.Stdout, "All %d tests of the %s tier have passed. Timings: %s\n", len(tests), tier, strings.Join(files, " "))
	return err
}
