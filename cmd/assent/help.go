package main

import (
	"fmt"
	"io"
	"strings"

	"github.com/alecthomas/kong"
)

const description = `Assent runs operations on several services as one atomic, durable transaction.

  assent txn submit --op bank-a='{"op":"debit","account":1,"amount":30}' \
                    --op bank-b='{"op":"credit","account":2,"amount":30}'`

const conventions = `Commands find their coordinator through --url or ASSENT_ENDPOINTS. Every flag
of serve is also an environment variable: --max-keys is ASSENT_MAX_KEYS.

Exit codes: 0 success; 1 an abort or a failure; 2 invalid usage; 3 no response,
or no outcome yet; 4 a rejected request. For status: 1 warning; 2 critical.`

// printHelp shows the top-level commands by task, on one screen. The help of each lists its subcommands.
func printHelp(options kong.HelpOptions, ctx *kong.Context) error {
	if ctx.Selected() != nil {
		return kong.DefaultHelpPrinter(options, ctx)
	}
	var help strings.Builder
	fmt.Fprintf(&help, "Usage: assent <command> [--help]\n\n%s\n\n", description)
	previous := ""
	for _, command := range ctx.Model.Children {
		if command.Hidden {
			continue
		}
		if task := command.Tag.Get("task"); task != previous {
			fmt.Fprintf(&help, "%s:\n", task)
			previous = task
		}
		fmt.Fprintf(&help, "  %-12s %s\n", command.Name, command.Help)
	}
	fmt.Fprintf(&help, "\n%s\n", conventions)
	_, err := io.WriteString(ctx.Stdout, help.String())
	return err
}
