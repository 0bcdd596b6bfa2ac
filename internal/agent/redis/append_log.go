package redis

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync/atomic"

	goredis "github.com/redis/go-redis/v9"

	"github.com/assent-tx/assent/participant"
)

// appendLog decides whether the server has an append-only file that it would load after a crash.
//
// After CONFIG SET appendonly yes, or a replica's full synchronization, the server has no such file until a first
// rewrite has ended. During a later rewrite the previous file stays valid. INFO shows both rewrites alike. In
// particular aof_base_size is 0 on a server that started empty, and keeps its old value when appendonly is turned off
// and on again.
//
// So a pending rewrite is assumed to be a first rewrite, unless there is evidence to the contrary. See isLater.
type appendLog struct {
	last atomic.Pointer[logState] // nil before the first check
}

// logState is the result of a check. It is immutable.
type logState struct {
	info    serverInfo
	missing bool // the file may have been missing
}

var errFirstRewrite = errors.New("the server may be writing its first append-only file, so a crash could lose a vote: " +
	"wait until INFO persistence shows no rewrite in progress or scheduled")

// The defaults of auto-aof-rewrite-min-size and auto-aof-rewrite-percentage.
const (
	defaultRewriteMinBytes = 64 << 20
	defaultRewritePercent  = 100
)

// commander is a client or one of its connections.
type commander interface {
	Info(ctx context.Context, sections ...string) *goredis.StringCmd
	ConfigGet(ctx context.Context, pattern string) *goredis.MapStringStringCmd
}

// serverInfo holds the fields of INFO, or the settings of CONFIG GET.
type serverInfo map[string]string

// number returns 0 for a missing field.
func (i serverInfo) number(name string) int64 {
	n, _ := strconv.ParseInt(i[name], 10, 64)
	return n
}

// rewrite returns the number of the latest rewrite, and whether that rewrite has yet to end. A first rewrite that
// has failed is scheduled again.
func (i serverInfo) rewrite() (number int64, pending bool) {
	scheduled := i.number("aof_rewrite_scheduled")
	return i.number("aof_rewrites") + scheduled, scheduled > 0 || i.number("aof_rewrite_in_progress") > 0
}

// successes returns how many calls of a command have succeeded.
func (i serverInfo) successes(command string) int64 {
	stats := serverInfo{}
	for field := range strings.SplitSeq(i["cmdstat_"+command], ",") {
		name, value, _ := strings.Cut(field, "=")
		stats[name] = value
	}
	return stats.number("calls") - stats.number("failed_calls")
}

// recheck is like check, but first looks at the given section "persistence" of INFO. It queries the server only if a
// rewrite has begun or is pending, or if the file may be missing.
func (l *appendLog) recheck(ctx context.Context, server commander, persistence serverInfo) error {
	last := l.last.Load() // not nil, because every connection begins with a check
	rewrite, pending := persistence.rewrite()
	lastRewrite, wasPending := last.info.rewrite()
	switch {
	case persistence["aof_enabled"] != "1":
		l.last.Store(&logState{info: last.info, missing: true})
	case !last.missing && !pending && !wasPending && rewrite == lastRewrite:
		return nil
	}
	return l.check(ctx, server)
}

// check returns an error if a crash could lose the server's latest writes.
func (l *appendLog) check(ctx context.Context, server commander) error {
	last := l.last.Load() // before INFO, so that a concurrent check cannot make the counters seem to fall
	info, err := readInfo(server.Info(ctx, "default", "commandstats"))
	if err != nil {
		return err
	}
	var unsafe error
	if _, pending := info.rewrite(); info["aof_enabled"] != "1" {
		unsafe = participant.Unavailable(unsafeSetting("appendonly", "no", "yes"))
	} else if pending {
		later, err := isLater(ctx, server, info, last)
		if err != nil {
			return err
		}
		if !later {
			unsafe = participant.Unavailable(errFirstRewrite)
		}
	}
	l.last.Store(&logState{info: info, missing: unsafe != nil})
	return unsafe
}

// isLater reports whether the pending rewrite is a later rewrite, as opposed to a first one; see appendLog. That is
// certain if nothing that starts a first rewrite has happened since the last check. Otherwise either calls of
// BGREWRITEAOF must account for every new rewrite, or the file must have outgrown the auto-aof-rewrite settings.
//
// WAITAOF cannot tell: on a connection that has not written, it reports success during a first rewrite too.
func isLater(ctx context.Context, server commander, info serverInfo, last *logState) (bool, error) {
	if last == nil || last.info["run_id"] != info["run_id"] {
		last = &logState{} // the counters then cover the server's whole run
	}
	since := changesBetween(last.info, info)
	// On a server that had a file, starting a first rewrite takes two calls of CONFIG SET: one turns appendonly off,
	// and one turns it on.
	hadFile := last.info != nil || info.number("aof_base_size") > 0
	undisturbed := !since.promoted && (since.configSets == 0 || since.configSets == 1 && hadFile && !since.reset)
	// The counters say nothing about a rewrite that began before they were reset.
	counted := !since.reset || since.rewrites > 0
	_, wasPending := last.info.rewrite()
	switch {
	case last.missing:
		return false, nil
	case undisturbed && counted, since.requests >= since.rewrites && (counted || wasPending):
		return true, nil
	case wasPending && info["aof_base_size"] == last.info["aof_base_size"]:
		return false, nil // the previous rewrite was canceled, as by appendonly no, and the file is as large as before
	}
	settings, err := readConfig(server.ConfigGet(ctx, "auto-aof-rewrite-*"))
	return hasOutgrown(info, settings), err
}

// changes describes what a server has done between two replies to INFO.
type changes struct {
	rewrites, requests, configSets int64 // rewrites begun, and calls of BGREWRITEAOF and CONFIG SET

	reset    bool // CONFIG RESETSTAT has run, and the numbers cover only the time since then
	promoted bool // the server has been a replica
}

// changesBetween compares two replies to INFO. If before is nil, it returns the changes since the server started.
func changesBetween(before, after serverInfo) changes {
	const resets, commands, promotion = "cmdstat_config|resetstat", "total_commands_processed", "second_repl_offset"
	c := changes{
		reset:    after[resets] != before[resets] || after.number(commands) < before.number(commands),
		promoted: after.number(promotion) > 0 && after[promotion] != before[promotion],
	}
	if c.reset {
		before = nil
	}
	earlier, _ := before.rewrite()
	latest, _ := after.rewrite()
	c.rewrites = latest - earlier
	c.requests = after.successes("bgrewriteaof") - before.successes("bgrewriteaof")
	c.configSets = after.successes("config|set") - before.successes("config|set")
	return c
}

// hasOutgrown reports whether the server would rewrite its file by itself. The file only grows during a rewrite, so
// that stays true until the rewrite ends.
func hasOutgrown(info, settings serverInfo) bool {
	minBytes, percent := settings.number("auto-aof-rewrite-min-size"), settings.number("auto-aof-rewrite-percentage")
	if len(settings) == 0 { // the server hides its settings
		minBytes, percent = defaultRewriteMinBytes, defaultRewritePercent
	}
	size, base := info.number("aof_current_size"), info.number("aof_base_size")
	return percent > 0 && size > minBytes && size*100/max(base, 1)-100 >= percent
}
