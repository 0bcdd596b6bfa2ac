package redis

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"syscall"

	goredis "github.com/redis/go-redis/v9"

	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/participant"
)

var (
	//go:embed lua/common.lua
	commonLua string
	//go:embed lua/evaluate.lua
	evaluateLua string
	//go:embed lua/record.lua
	recordLua string
	//go:embed lua/readers.lua
	readersLua string
	//go:embed lua/prepare.lua
	prepareLua string
	//go:embed lua/finish.lua
	finishLua string
)

// A server that is out of memory rejects a script before running it, unless the script has the flag allow-oom. Only a
// prepare may be rejected, because all other scripts are needed to end branches. No script has the flag no-writes, so a
// replica rejects even the scripts that only read. That is intended, because a replica may lack the latest records.
const (
	needsMemory  = "#!lua flags=no-cluster\n"
	evenWhenFull = "#!lua flags=no-cluster,allow-oom\n"
)

var (
	prepareScript = goredis.NewScript(needsMemory + commonLua + evaluateLua + recordLua + readersLua + prepareLua)
	finishScript  = goredis.NewScript(evenWhenFull + commonLua + evaluateLua + recordLua + readersLua + finishLua)

	statusScript = smallScript(`return run('HMGET', recordKey(call.id), 'state', 'one_phase')`)

	// listScript returns the server's time, and then the id, time, cluster and deciding service of up to ARGV[2] branches.
	// A branch whose record has been evicted belongs to the database's cluster, which cannot change while a branch is listed.
	listScript = smallScript(`
local reply, cluster = {decimal(nowMs())}, run('HGET', metaKey, 'cluster') or ''
for _, id in ipairs(run('ZRANGE', preparedKey, '(' .. call.id, '+', 'BYLEX', 'LIMIT', 0, ARGV[2])) do
  local record = run('HMGET', recordKey(id), 'since', 'cluster', 'decided_by')
  for _, value in ipairs({id, record[1] or '0', record[2] or cluster, record[3] or ''}) do table.insert(reply, value) end
end
return reply`)

	identityScript = goredis.NewScript(evenWhenFull + `
redis.call('HSETNX', KEYS[1], 'identity', ARGV[1])
return redis.call('HGET', KEYS[1], 'identity')`)

	clusterScript = smallScript(`return run('HGET', metaKey, 'cluster') or ''`)

	bindScript = smallScript(`
run('HSETNX', metaKey, 'cluster', ARGV[2])
return run('HGET', metaKey, 'cluster')`)

	rebindScript = smallScript(`
if run('HGET', metaKey, 'cluster') ~= ARGV[2] or run('ZCARD', preparedKey) > 0 then return 0 end
run('HSET', metaKey, 'cluster', ARGV[3])
return 1`)

	incarnationScript = smallScript(`return raise('incarnation:' .. ARGV[2], ARGV[3])`)

	// forgetScript raises the watermark to ARGV[2], deletes up to ARGV[3] records below it, and counts them.
	// ARGV[4] is the verified run, or empty.
	forgetScript = smallScript(runLua + `
if ARGV[4] ~= '' and ARGV[4] ~= serverRun() then return redis.error_reply('ASSENT_UNVERIFIED') end
raise(watermarkField(call.scope), ARGV[2])
local ids = run('ZRANGE', endedKey(call.scope), '-', '(' .. ARGV[2], 'BYLEX', 'LIMIT', 0, ARGV[3])
if #ids == 0 then return 0 end
local keys = {}
for i, id in ipairs(ids) do keys[i] = recordKey(id) end
run('UNLINK', unpack(keys))
return run('ZREM', endedKey(call.scope), unpack(ids))`)
)

func smallScript(body string) *goredis.Script {
	return goredis.NewScript(evenWhenFull + commonLua + body)
}

// scriptCall is the first argument of a script. Numbers are strings, because Lua would round them.
type scriptCall struct {
	Prefix   string `json:"prefix"`
	Identity string `json:"identity"`
	ID       string `json:"id"`    // see branchID
	Scope    string `json:"scope"` // see scope
	Term     string `json:"term"`  // padded, so that it compares as text; empty if the call has none
	Token    string `json:"token"`
	Cluster  string `json:"cluster"`

	Commit    bool   `json:"commit,omitempty"` // finish: commit rather than roll back
	Digest    string `json:"digest,omitempty"`
	DecidedBy string `json:"decided_by,omitempty"`
	OnePhase  bool   `json:"one_phase"`
	Forgotten bool   `json:"forgotten,omitempty"` // below a watermark that may not be stored yet
	Refusal   string `json:"refusal,omitempty"`   // why the branch must vote no, unless it has voted before
	Mismatch  bool   `json:"mismatch,omitempty"`  // Refusal is that the operations do not match their digest
}

// branchID identifies a branch in keys and sets. Ids sort by transaction, and then by branch.
func branchID(transaction string, branch uint32) string {
	return fmt.Sprintf("%s/%010d", transaction, branch)
}

// scope identifies the branches that share a watermark. The coordinator sends each service its own watermarks.
func (d *database) scope(shard participant.Shard) string {
	return fmt.Sprintf("%d:%d:%s", shard.Count, shard.Index, d.service)
}

func (d *database) scriptCall(c *participant.Call) scriptCall {
	call := scriptCall{ID: branchID(c.Transaction, c.Branch), Scope: d.scope(c.HomeShard()), Token: c.Token, Cluster: c.Cluster}
	if c.Term > 0 { // the calls of the agent's own sweep and rebind have no term
		call.Term = fmt.Sprintf("%020d", c.Term)
	}
	return call
}

// run runs a script that begins with commonLua. The command's error has been passed through explain.
func (d *database) run(ctx context.Context, script *goredis.Script, call scriptCall, args ...any) *goredis.Cmd {
	call.Prefix, call.Identity = d.prefix, d.Identity()
	encoded, _ := json.Marshal(call) //nolint:errchkjson // strings and booleans cannot fail
	var via goredis.Scripter = d.client
	// The other scripts bypass the pipeline, because they report no outcome and some of them are slow.
	if script == prepareScript || script == finishScript || script == statusScript {
		via = d.pipeline
	}
	cmd := script.Run(ctx, via, []string{d.metaKey()}, append([]any{encoded}, args...)...)
	cmd.SetErr(d.explain(cmd.Err()))
	return cmd
}

func (d *database) metaKey() string { return d.prefix + ":meta" }

// explain converts an error of the client or of a script to the error of a participant.Resource.
func (d *database) explain(err error) error {
	code, detail := serverError(err)
	switch {
	case err == nil:
		return nil
	case code == "ASSENT_STALE":
		return fmt.Errorf("%w: %s", participant.ErrStale, detail)
	case code == "ASSENT_UNVERIFIED":
		return evidence.ErrUnverified
	case code == "ASSENT_CLUSTER":
		return fmt.Errorf("%w: the database has been bound to another cluster", participant.ErrCluster)
	case code == "ASSENT_IDENTITY":
		return fmt.Errorf("%w: the server no longer has the agent's records in %s: "+
			"it was flushed or has lost its data, or the DSN now leads to another server",
			participant.ErrIdentity, d.metaKey())
	case code == "OOM":
		return fmt.Errorf("%w: the server has reached its maxmemory, and prepares no branches until memory is freed", participant.ErrOverloaded)
	case code == "BUSY":
		return fmt.Errorf("%w: the server responded with %s %s", participant.ErrOverloaded, code, detail)
	case code == "NOAUTH", code == "WRONGPASS":
		return participant.Unavailable(errors.New("the server rejected the user name or password in the DSN"))
	case code == "READONLY", code == "MASTERDOWN":
		return participant.Unavailable(errReplica)
	case code == "NOPERM":
		detail, _, _ = strings.Cut(detail, " script: ") // the server appends the place where a script raised the error
		return &deniedError{detail}
	case isTemporary(code), strings.HasPrefix(detail, "max number of clients"):
		return participant.Unavailable(fmt.Errorf("the server responded with %s %s", code, detail))
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.EPIPE):
		return participant.Unavailable(fmt.Errorf("the server closed the connection: %w", err))
	case errors.Is(err, net.ErrClosed): // the watchdog has closed the connection
		return participant.Unavailable(errors.New("the connection to its server failed: the server does not respond"))
	case errors.Is(err, goredis.ErrPoolTimeout):
		return fmt.Errorf("%w: all connections to the server are in use", participant.ErrOverloaded)
	}
	return d.redact(err)
}

// deniedError means that the user lacks a right, which other calls may not need. It gets the status 503.
type deniedError struct{ detail string }

func (e *deniedError) Error() string { return "the server denied access: " + e.detail }
func (e *deniedError) Unwrap() error { return participant.ErrOverloaded }

// isTemporary reports whether an error code means that the server cannot run scripts at the moment: it is running a
// slow script, is loading its data, lacks replicas for min-replicas-to-write, or cannot write a snapshot.
func isTemporary(code string) bool {
	return code == "BUSY" || code == "LOADING" || code == "NOREPLICAS" || code == "MISCONF"
}

// serverError splits an error response into its first word and the rest. It returns "" for any other error.
func serverError(err error) (code, detail string) {
	var response goredis.Error
	if !errors.As(err, &response) {
		return "", ""
	}
	// A script's error that consists of one word gets the prefix ERR.
	code, detail, _ = strings.Cut(strings.Replace(response.Error(), "ERR ASSENT_", "ASSENT_", 1), " ")
	return code, detail
}
