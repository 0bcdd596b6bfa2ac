package redis

import (
	"context"
	"errors"
	"net"
	"runtime"
	"sync"
	"sync/atomic"

	goredis "github.com/redis/go-redis/v9"
)

const (
	// pipelineSenders is the number of pipelines in flight. The second pipeline keeps the server busy while the replies
	// to the first are on their way. More senders would only make each pipeline shorter.
	pipelineSenders = 2
	// maxPipelineCalls bounds how long a call waits for the replies to others.
	maxPipelineCalls = 128
)

// pipeline is a goredis.Scripter that sends all waiting scripts in one write, so that the scripts share a round trip
// and an fsync. A pipeline never waits for more scripts to arrive. A pipeline is not a transaction: each script has its
// own reply or error.
type pipeline struct {
	*goredis.Client // for EVAL, which is needed only until the server has cached a script

	aof            *appendLog
	trustSettings  bool
	settingsHidden atomic.Bool // the server has not revealed its settings, and is trusted

	waiting chan *pipelinedCall
	closed  <-chan struct{}
	stop    context.CancelFunc
	senders sync.WaitGroup
}

type pipelinedCall struct {
	hash      string
	keys      []string
	args      []any
	abandoned <-chan struct{}
	reply     chan *goredis.Cmd // buffered, because the caller may have left
}

// startPipeline returns a pipeline that outlives ctx, until close.
func startPipeline(ctx context.Context, client *goredis.Client, aof *appendLog, trustSettings bool) *pipeline {
	ctx, stop := context.WithCancel(context.WithoutCancel(ctx))
	p := &pipeline{
		Client: client, aof: aof, trustSettings: trustSettings,
		waiting: make(chan *pipelinedCall, maxPipelineCalls), closed: ctx.Done(), stop: stop,
	}
	for range pipelineSenders {
		p.senders.Go(func() {
			for {
				select {
				case first := <-p.waiting:
					p.send(ctx, p.gather(first))
				case <-ctx.Done():
					return
				}
			}
		})
	}
	return p
}

// EvalSha implements goredis.Scripter. If ctx ends first, the script may still run, as after any timeout.
func (p *pipeline) EvalSha(ctx context.Context, hash string, keys []string, args ...any) *goredis.Cmd {
	call := &pipelinedCall{hash: hash, keys: keys, args: args, abandoned: ctx.Done(), reply: make(chan *goredis.Cmd, 1)}
	for queue := p.waiting; ; {
		select {
		case queue <- call:
			queue = nil
		case cmd := <-call.reply:
			return cmd
		case <-ctx.Done():
			return goredis.NewCmdResult(nil, ctx.Err())
		case <-p.closed:
			return goredis.NewCmdResult(nil, goredis.ErrClosed)
		}
	}
}

// gather returns call and the calls that are waiting behind it. It leaves out any call whose caller has given up.
func (p *pipeline) gather(call *pipelinedCall) (calls []*pipelinedCall) {
	runtime.Gosched() // the other calls of the coordinator's batch are about to be queued
	for {
		select {
		case <-call.abandoned:
		default:
			calls = append(calls, call)
			if len(calls) == maxPipelineCalls {
				return calls
			}
		}
		select {
		case call = <-p.waiting:
		default:
			return calls
		}
	}
}

// send runs calls as one pipeline, and delivers their replies. send is bounded by the Redis client's timeouts and not
// by the callers' deadlines, so that one caller's deadline does not fail the other calls.
func (p *pipeline) send(ctx context.Context, calls []*pipelinedCall) {
	batch := p.Pipeline()
	cmds := make([]*goredis.Cmd, len(calls))
	for i, call := range calls {
		cmds[i] = batch.EvalSha(ctx, call.hash, call.keys, call.args...)
	}
	unsafe, err := p.execChecked(ctx, batch)
	if errors.Is(err, net.ErrClosed) { // the watchdog has closed the connection
		p.failWaiting(err)
	}
	for i, cmd := range cmds {
		switch {
		case unsafe != nil:
			cmd.SetErr(unsafe)
		case cmd.Err() == nil && cmd.Val() == nil: // never sent, as when the server rejects the connection
			cmd.SetErr(err)
		}
		calls[i].reply <- cmd
	}
}

// failWaiting fails the queued calls. They would otherwise wait for a silent server again, until their callers give up
// without learning the cause.
func (p *pipeline) failWaiting(err error) {
	for range len(p.waiting) {
		select {
		case call := <-p.waiting:
			call.reply <- goredis.NewCmdResult(nil, err)
		default: // another sender took the rest
			return
		}
	}
}

// execChecked runs batch, and reads the server's durability settings and the state of its log in the same pipeline,
// after the scripts, because both may change at any time. If unsafe is not nil, a crash could undo the
// scripts' writes, so the scripts' replies must not be reported.
func (p *pipeline) execChecked(ctx context.Context, batch goredis.Pipeliner) (unsafe, err error) {
	persistence := batch.Info(ctx, "persistence")
	var settings *goredis.MapStringStringCmd
	if !p.settingsHidden.Load() { // each denied CONFIG GET would add an entry to the server's ACL log
		settings = getSyncSettings(ctx)
		_ = batch.Process(ctx, settings) // only queues it
	}
	_, err = batch.Exec(ctx)
	if persistence.Err() == nil && persistence.Val() == "" { // never sent
		return nil, err
	}
	info, unsafe := readInfo(persistence)
	if unsafe == nil {
		unsafe = p.aof.recheck(ctx, p.Client, info)
	}
	if unsafe == nil && settings != nil {
		unsafe = checkSyncSettings(settings, p.trustSettings)
		p.settingsHidden.Store(unsafe == nil && settings.Val()["appendfsync"] == "")
	}
	return unsafe, err
}

// close fails the calls that are waiting, and closes the client.
func (p *pipeline) close() error {
	p.stop()
	defer p.senders.Wait()
	return p.Close()
}
