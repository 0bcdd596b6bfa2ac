package main

import (
	"context"
	"fmt"
	"log/slog"
	"slices"

	"github.com/alecthomas/kong"

	"github.com/assent-tx/assent/internal/agent"
)

// checkFlag is --check.
type checkFlag bool

// BeforeApply makes --service optional, since a check registers nothing.
func (checkFlag) BeforeApply(parsed *kong.Context) error {
	for _, flag := range parsed.Flags() {
		flag.Required = flag.Required && flag.Name != "service"
	}
	return nil
}

// checkOperations is `assent agent postgres --check`, or the same for another database.
func checkOperations(ctx context.Context, std *streams, database agent.OperationsChecker, strict bool, log *slog.Logger) error {
	report, err := database.CheckOperations(ctx, log)
	fmt.Fprint(std.out, report.Derived)
	for _, problem := range report.Problems {
		fmt.Fprintln(std.out, report.File+": "+problem)
	}
	for _, warning := range slices.Concat(report.Warnings, report.Suspicions) {
		fmt.Fprintln(std.out, report.File+": warning: "+warning)
	}
	if strict {
		for _, note := range report.Notes {
			fmt.Fprintln(std.err, report.File+": note: "+note)
		}
	}
	switch {
	case err != nil:
		return err
	case len(report.Problems) > 0, strict && len(report.Warnings) > 0:
		return fmt.Errorf("%s did not pass the check", report.File)
	}
	fmt.Fprintf(std.out, "%s is valid\n", report.File)
	// A pipeline's database often runs without fsync, which must not fail a correct file.
	fmt.Fprintln(std.err, "The server's settings, such as durability, are checked when the agent starts.")
	return nil
}
