// Command assent runs a distributed transaction coordinator, and is also its command-line client.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"slices"
	"strings"

	"github.com/alecthomas/kong"

	"github.com/assent-tx/assent/internal/config"
	"github.com/assent-tx/assent/internal/text/input"
)

// cli is the command line. Each command lives in a file of its own. The tag "task" is its group in the help.
type cli struct {
	HelpAll helpAllFlag `help:"Also show the flags for rare setups."`

	Demo   demoCmd   `cmd:"" task:"Try it" help:"Run a self-contained demo: transfers, node kills and an audit."`
	Ledger ledgerCmd `cmd:"" task:"Try it" help:"Run an example service."`

	Serve   serveCmd   `cmd:"" task:"Run it" help:"Run a coordinator."`
	Agent   agentCmd   `cmd:"" task:"Run it" help:"Run an agent that makes a database a participant."`
	Schema  schemaCmd  `cmd:"" task:"Run it" help:"Print the SQL that the SDKs install in a database."`
	Service serviceCmd `cmd:"" task:"Run it" help:"Register and inspect services."`
	Txn     txnCmd     `cmd:"" task:"Run it" help:"Submit and inspect transactions."`

	Status    statusCmd    `cmd:"" task:"Investigate" help:"Show current problems and how to fix them."`
	Locks     locksCmd     `cmd:"" task:"Investigate" help:"Show lock holders and waiters."`
	Deadlocks deadlocksCmd `cmd:"" task:"Investigate" help:"Show recent deadlocks and their victims."`
	History   historyCmd   `cmd:"" task:"Investigate" help:"Inspect and export the archive of past transactions."`
	Audit     auditCmd     `cmd:"" task:"Investigate" help:"Show what operators did, and why."`

	Cluster  clusterCmd  `cmd:"" task:"Operate" help:"Inspect and manage the cluster's nodes and shards."`
	Backup   backupCmd   `cmd:"" task:"Operate" help:"Write the state of the whole cluster to a file."`
	Restore  restoreCmd  `cmd:"" task:"Operate" help:"Restore a cluster from a backup."`
	Recovery recoveryCmd `cmd:"" task:"Operate" help:"Reconcile the services after a restore or a failover."`
	Secure   secureCmd   `cmd:"" task:"Operate" help:"Secure a cluster with TLS and authentication."`
	Token    tokenCmd    `cmd:"" task:"Operate" help:"Create and revoke API tokens."`

	Conformance conformanceCmd `cmd:"" task:"Develop" help:"Test a participant or a client, written in any language."`
	Bench       benchCmd       `cmd:"" task:"Develop" help:"Measure transaction throughput and latency against a baseline."`
	Version     versionCmd     `cmd:"" task:"Develop" help:"Print the version."`

	BenchParticipants benchParticipantsCmd `cmd:"" hidden:""`
}

// The exit codes of every command.
const (
	exitOK = iota
	exitFailed
	exitUsage
	exitUnknown
	exitRefused
	exitReplayed // only of txn begin
)

// exitError is an error with its exit code.
type exitError struct {
	code int
	err  error
}

func (e *exitError) Error() string { return e.err.Error() }
func (e *exitError) Unwrap() error { return e.err }

// streams holds a command's standard input, output and error.
type streams struct {
	in       io.Reader
	out, err io.Writer
}

func main() {
	abortOnCrash()
	os.Exit(run(context.Background(), os.Args[1:], &streams{os.Stdin, os.Stdout, os.Stderr}))
}

// run executes a command line and returns its exit code. Tests call it in place of main.
func run(ctx context.Context, args []string, std *streams) int {
	return runWith(ctx, args, std, databases)
}

func runWith(ctx context.Context, args []string, std *streams, databases config.Databases, options ...kong.Option) int {
	exited := -1
	std = &streams{std.in, escapingWriter{std.out}, escapingWriter{std.err}}
	parser, err := kong.New(&cli{Agent: agentCmd{Databases: agentCommands(databases)}}, append(options,
		kong.Name("assent"), kong.Help(printHelp),
		config.Flags(databases...), config.Groups,
		kong.Writers(std.out, std.err), kong.Exit(func(code int) { exited = code }),
		kong.ConfigureHelp(kong.HelpOptions{Compact: true, WrapUpperBound: 100}),
		kong.Bind(std), kong.BindTo(ctx, (*context.Context)(nil)),
	)...)
	if err != nil {
		fmt.Fprintln(std.err, "assent:", err)
		return exitFailed
	}
	if len(args) == 0 {
		args = []string{"--help"}
	}
	command, err := parser.Parse(args)
	switch {
	case exited >= 0: // kong has handled --help
		return exited
	case err != nil:
		fmt.Fprintf(std.err, "assent: %s\nRun '%s --help' for usage.\n", usageError(err, args), usageOf(err))
		return exitUsage
	}
	if err := checkPlatform(runtime.GOOS, command.Selected().Path()); err != nil {
		fmt.Fprintln(std.err, "assent:", err)
		return exitUsage
	}
	if command.Selected().Name != "serve" { // serve writes these notes to its log
		for _, note := range config.Unread(command) {
			fmt.Fprintln(std.err, "assent:", note)
		}
	}
	err = command.Run()
	if err == nil {
		return exitOK
	}
	fmt.Fprintln(std.err, "assent:", err)
	if e, ok := errors.AsType[*exitError](err); ok {
		return e.code
	}
	return exitFailed
}

// usageError formats a parser error with passwords masked. An unexpected argument is not shown if --dsn was
// given, because the shell splits an unquoted DSN with spaces into several arguments.
func usageError(err error, args []string) string {
	if strings.HasPrefix(err.Error(), "unexpected argument ") &&
		slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "--dsn") }) {
		return "unexpected argument, not shown because it may be part of the DSN: put the DSN in quotes"
	}
	return input.Masked(err.Error())
}

// usageOf returns the name of the intended command, as far as the parser recognized it.
func usageOf(err error) string {
	var parse *kong.ParseError
	if errors.As(err, &parse) && parse.Context != nil {
		if node := parse.Context.Selected(); node != nil {
			return "assent " + node.Path()
		}
	}
	return "assent"
}
