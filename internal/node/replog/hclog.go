package replog

import (
	"context"
	"fmt"
	"io"
	"log/slog"

	"github.com/hashicorp/go-hclog"
)

// hclogSink passes the Raft library's log lines to slog.
type hclogSink struct {
	logger *slog.Logger
	level  hclog.Level // the minimum level to log
	// singleVoter demotes the warning about a starting election to debug level. For a group's only voter, an election
	// at startup is normal.
	singleVoter bool
}

// demotedMessages lists the messages that are demoted to debug level. Most concern connections to members that
// are down, starting or stopping, and each group emits several per second. Package cluster reports an
// unreachable member once instead.
var demotedMessages = map[string]bool{
	"failed to decode incoming command": true, "failed to flush response": true, "failed to accept connection": true,
	"failed to appendEntries to": true, "failed to heartbeat to": true,
	"failed to pipeline appendEntries": true, "aborting pipeline replication": true,
	"failed to make requestVote RPC": true, "failed to start pipeline replication to": true, "failed to contact": true,

	// Messages from a node that is not a voter of the group, and messages about rejected vote requests.
	"no known peers, aborting election": true, "not part of stable configuration, aborting election": true,
	"heartbeat timeout reached, not part of a stable configuration or a non-voter, not triggering a leader election": true,
	"rejecting vote request since we have a leader":                                                                  true,
	"rejecting vote request since node is not in configuration":                                                      true,
	"rejecting vote request since node is not a voter":                                                               true,
	"rejecting pre-vote request since we have a leader":                                                              true,
	"rejecting pre-vote request since node is not in configuration":                                                  true,
	"rejecting pre-vote request since node is not a voter":                                                           true,
}

func raftLogger(logger *slog.Logger, singleVoter bool) hclog.Logger {
	level := hclog.Warn
	if logger.Enabled(context.Background(), slog.LevelDebug) {
		level = hclog.Debug
	}
	l := hclog.NewInterceptLogger(&hclog.LoggerOptions{Name: "raft", Level: hclog.Off, Output: io.Discard})
	l.RegisterSink(&hclogSink{logger: logger, level: level, singleVoter: singleVoter})
	return l
}

// Accept implements hclog.SinkAdapter.
func (s *hclogSink) Accept(name string, level hclog.Level, msg string, args ...any) {
	if level < s.level {
		return
	}
	to := slog.LevelDebug
	switch {
	case level >= hclog.Error:
		to = slog.LevelError
	case level >= hclog.Warn:
		to = slog.LevelWarn
	}
	if demotedMessages[msg] || s.singleVoter && msg == "heartbeat timeout reached, starting election" {
		to = slog.LevelDebug
	}
	if !s.logger.Enabled(context.Background(), to) {
		return
	}
	plain := make([]any, len(args))
	for i, a := range args {
		plain[i] = a
		if f, ok := a.(hclog.Format); ok && len(f) > 0 {
			plain[i] = fmt.Sprintf(fmt.Sprint(f[0]), f[1:]...)
		}
	}
	s.logger.Log(context.Background(), to, name+": "+msg, plain...)
}

// dbLogger passes Pebble's log lines to slog. If Pebble logs a fatal error, all Raft groups on this node stop.
type dbLogger struct {
	logger *slog.Logger
	fail   func(error)
}

func (d dbLogger) Infof(string, ...any) {}

func (d dbLogger) Errorf(format string, args ...any) {
	d.logger.Error("log database: " + fmt.Sprintf(format, args...))
}

func (d dbLogger) Fatalf(format string, args ...any) {
	d.fail(fmt.Errorf("log database: %s", fmt.Sprintf(format, args...)))
}
