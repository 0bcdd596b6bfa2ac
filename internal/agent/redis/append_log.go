package redis

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync"

	goredis "github.com/redis/go-redis/v9"

	"github.com/assent-tx/assent/participant"
)

// appendLog decides whether the server has an append-only file that it would load after a crash.
//
// After CONFIG SET appendonly yes, the server has no such file until a first rewrite has ended. During a later
// rewrite the previous file stays valid. INFO shows both rewrites alike. In particular aof_base_size is 0 on a
// server that started empty, and keeps its old value when appendonly is turned off and on again.
//
// So appendLog looks for the cause of each rewrite. A rewrite is a later one if BGREWRITEAOF has requested it, or if
// the file has outgrown the auto-aof-rewrite settings. Any other rewrite is a first one, and so is the rewrite that
// follows appendonly no.
type appendLog struct {
	mu       sync.Mutex
	run      string // the server's run_id; the other fields describe that run
	missing  bool   // the file was missing at the last check, and stays so until no rewrite is pending
	safe     int64  // the number of the latest rewrite that has ended or is a later one
	requests int64  // the calls of BGREWRITEAOF up to that rewrite
}

var errFirstRewrite = errors.New("the server is writing its first append-only file, so a crash could lose a vote: " +
	"wait until INFO persistence shows no rewrite in progress or scheduled")

// defaultRewriteMinBytes is the default of auto-aof-rewrite-min-size.
const defaultRewriteMinBytes = 64 << 20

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

func (i serverInfo) rewriteRequests() int64 {
	calls, _, _ := strings.Cut(strings.TrimPrefix(i["cmdstat_bgrewriteaof"], "calls="), ",")
	n, _ := strconv.ParseInt(calls, 10, 64) // 0 if the command has never been called
	return n
}

// recheck is like check, but needs only the section "persistence" unless a rewrite has begun since the last check.
func (l *appendLog) recheck(ctx context.Context, server commander, persistence serverInfo) error {
	rewrite, _ := persistence.rewrite()
	l.mu.Lock()
	l.missing = l.missing || persistence["aof_enabled"] != "1"
	unchanged := !l.missing && rewrite == l.safe
	l.mu.Unlock()
	if unchanged {
		return nil
	}
	info, err := readInfo(server.Info(ctx, infoSections...))
	if err != nil {
		return err
	}
	return l.check(ctx, server, info)
}

// check returns an error if a crash would lose the server's latest writes. info must have the infoSections.
func (l *appendLog) check(ctx context.Context, server commander, info serverInfo) error {
	rewrite, pending := info.rewrite()
	var automatic bool
	if pending {
		settings, err := readConfig(server.ConfigGet(ctx, "auto-aof-rewrite-*"))
		if err != nil {
			return err
		}
		automatic = hasOutgrown(info, settings)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.run != info["run_id"] {
		l.run, l.missing, l.safe, l.requests = info["run_id"], false, 0, 0
	}
	if info["aof_enabled"] != "1" {
		l.missing = true
		return participant.Unavailable(unsafeSetting("appendonly", "no", "yes"))
	}
	// Without a base file, any rewrite that nobody has requested shows that appendonly was turned on.
	requests := info.rewriteRequests()
	requested := requests > l.requests && (info.number("aof_base_size") > 0 || requests >= rewrite)
	later := rewrite > 0 && rewrite == l.safe || requested || automatic
	if l.missing = pending && (l.missing || !later); l.missing {
		return participant.Unavailable(errFirstRewrite)
	}
	l.safe, l.requests = rewrite, requests
	return nil
}

// hasOutgrown reports whether the server would rewrite its file by itself. The file only grows during a rewrite, so
// that stays true until the rewrite ends.
func hasOutgrown(info, settings serverInfo) bool {
	size, base := info.number("aof_current_size"), info.number("aof_base_size")
	if len(settings) == 0 { // the server hides them, and is trusted
		return base > 0 || size > defaultRewriteMinBytes
	}
	percent := settings.number("auto-aof-rewrite-percentage")
	return percent > 0 && size > settings.number("auto-aof-rewrite-min-size") && size*100/max(base, 1)-100 >= percent
}
