package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"regexp"
	"runtime"
	"syscall"
	"time"

	"github.com/assent-tx/assent/internal/conformance"
	"github.com/assent-tx/assent/internal/conformance/clientsuite"
	"github.com/assent-tx/assent/internal/conformance/participantsuite"
)

// conformanceCmd is `assent conformance`.
type conformanceCmd struct {
	Participant conformanceParticipantCmd `cmd:"" help:"Test a participant, written in any language."`
	Client      conformanceClientCmd      `cmd:"" help:"Test a client, written in any language."`
}

// conformanceFlags are the flags of both suites.
type conformanceFlags struct {
	Pattern  string        `name:"run" placeholder:"PATTERN" help:"Run only the cases whose name matches this regular expression."`
	List     bool          `help:"Print the names of the cases, and run nothing."`
	JUnit    string        `name:"junit" type:"path" placeholder:"FILE" help:"Also write the results to this file, as JUnit XML."`
	DSN      string        `name:"dsn" placeholder:"DSN" help:"URL of a PostgreSQL server on which to create a temporary database for the program. Put a password in PGPASSWORD; a client can also use a mysql:// URL."`
	Parallel int           `placeholder:"N" help:"Number of cases that run at once (default: 6 for a participant, 16 for a client, 1 with --url)."`
	Timeout  time.Duration `default:"30s" help:"Timeout for one call. A start of the program may take four times as long."`
}

const conformanceHelp = `

Exit codes: 0 no case failed; 1 a case failed; 2 the suite could not run.`

// run lists or runs a suite. parallel is the default of --parallel.
func (f *conformanceFlags) run(ctx context.Context, std *streams, name string, cases []conformance.Case, parallel int,
	suite func(context.Context, conformance.Options) (*conformance.Report, error),
) error {
	o := conformance.Options{Parallel: parallel, Timeout: f.Timeout, Progress: func(r conformance.Result) { r.Print(std.out) }}
	if f.Parallel != 0 {
		o.Parallel = f.Parallel
	}
	var err error
	o.Match, err = regexp.Compile(f.Pattern)
	switch {
	case err != nil:
		return &exitError{exitUsage, fmt.Errorf("--run: %w", err)}
	case len(o.Select(cases)) == 0:
		return &exitError{exitUsage, errors.New("--run matches no case: --list prints their names")}
	case f.Parallel < 0 || f.Timeout < time.Second:
		return &exitError{exitUsage, errors.New("--parallel must be at least 1, and --timeout at least 1s")}
	case f.List:
		for _, c := range o.Select(cases) {
			fmt.Fprintln(std.out, c.Name)
		}
		return nil
	}
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	report, err := suite(ctx, o)
	if report != nil {
		report.Summarize(std.out)
		err = errors.Join(err, f.writeJUnit(name, report))
	}
	if err != nil {
		return &exitError{exitUsage, err}
	}
	switch passed, failed, _ := report.Count(); {
	case failed > 0:
		return fmt.Errorf("the %s does not conform", name)
	case passed == 0:
		return &exitError{exitUsage, errors.New("every case was skipped")}
	}
	return nil
}

func (f *conformanceFlags) writeJUnit(suite string, report *conformance.Report) error {
	if f.JUnit == "" {
		return nil
	}
	text, err := report.JUnit(suite)
	if err == nil {
		err = os.WriteFile(f.JUnit, text, 0o666)
	}
	if err != nil {
		return fmt.Errorf("--junit: %w", err)
	}
	return nil
}

// conformanceParticipantCmd is `assent conformance participant`.
type conformanceParticipantCmd struct {
	Flags   conformanceFlags `embed:""`
	URL     string           `name:"url" placeholder:"URL" help:"Test the running service with this base URL, instead of a command. Use disposable data."`
	Cases   string           `type:"path" placeholder:"FILE" help:"With --url: YAML file with the service's payloads, and commands that count effects and restart it."`
	Command []string         `arg:"" optional:"" help:"The program to test and its arguments, after --."`
}

// Help is shown by --help.
func (*conformanceParticipantCmd) Help() string {
	return `Poses as a coordinator: starts the program, calls it as the participant protocol
allows, kills and restarts it. docs/reference/conformance.md specifies the program.

  assent conformance participant --dsn postgres://postgres@127.0.0.1/postgres -- node participant.js
  assent conformance participant --url http://127.0.0.1:8080/assent --cases cases.yaml
  assent conformance participant --url grpc://127.0.0.1:50051 --cases cases.yaml` + conformanceHelp
}

// Run runs the suite.
func (c *conformanceParticipantCmd) Run(ctx context.Context, std *streams) error {
	parallel := 6
	if c.URL != "" {
		parallel = 1
	}
	return c.Flags.run(ctx, std, "participant", participantsuite.Cases(), parallel,
		func(ctx context.Context, o conformance.Options) (*conformance.Report, error) {
			switch {
			case len(c.Command) > 0 && c.URL == "" && c.Cases == "":
				return participantsuite.RunProgram(ctx, c.Command, c.Flags.DSN, o)
			case len(c.Command) == 0 && c.URL != "" && c.Cases != "" && c.Flags.DSN == "":
				return participantsuite.RunService(ctx, c.URL, c.Cases, o)
			}
			return nil, errors.New("give either a command after --, or --url and --cases without --dsn")
		})
}

// conformanceClientCmd is `assent conformance client`.
type conformanceClientCmd struct {
	Flags   conformanceFlags `embed:""`
	Command []string         `arg:"" optional:"" help:"The program to test and its arguments, after --."`
}

// Help is shown by --help.
func (*conformanceClientCmd) Help() string {
	return `Runs a temporary coordinator behind faulty proxies, has the program run transactions,
and checks the outcomes that it reports. docs/reference/conformance.md specifies the
program. Own branches are tested only with --dsn.

  assent conformance client -- python client.py` + conformanceHelp
}

// Run runs the suite.
func (c *conformanceClientCmd) Run(ctx context.Context, std *streams) error {
	return c.Flags.run(ctx, std, "client", clientsuite.Cases(), 16,
		func(ctx context.Context, o conformance.Options) (*conformance.Report, error) {
			if len(c.Command) == 0 {
				return nil, errors.New("give the command that starts the program, after --")
			}
			if err := checkPlatform(runtime.GOOS, "serve"); err != nil {
				return nil, fmt.Errorf("the suite needs a coordinator: %w", err)
			}
			return clientsuite.Run(ctx, clientsuite.Command(c.Command), c.Flags.DSN, o)
		})
}
