package main

import (
	"log/slog"
	"testing"

	"github.com/alecthomas/kong"

	"github.com/assent-tx/assent/internal/config"
)

func TestEachSwitchOfFlowControlTurnsOffOnlyItsOwnPart(t *testing.T) {
	for flag, want := range map[string][2]bool{
		"--no-console":           {false, false},
		"--no-inferred-limits":   {true, false},
		"--no-waiting-time-rule": {false, true},
	} {
		c := &cli{Agent: agentCmd{Databases: agentCommands(databases)}}
		parser, err := kong.New(c, config.Flags(databases...), config.Groups)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := parser.Parse([]string{"serve", "--data", t.TempDir(), flag}); err != nil {
			t.Fatal(err)
		}
		cfg, err := c.Serve.nodeConfig(nil, &watchedFiles{}, nil, slog.New(slog.DiscardHandler))
		if got := [2]bool{cfg.Queue.NoInferredLimits, cfg.Node.Shard.NoWaitingTimeRule}; err != nil || got != want {
			t.Errorf("%s sets %v, want %v; error: %v", flag, got, want, err)
		}
	}
}
