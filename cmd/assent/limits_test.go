package main

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/alecthomas/kong"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/config"
)

// The packages test their own limits. Each flag has a different value here, so that no two can be swapped.
func TestLimitFlagsReachTheirComponents(t *testing.T) {
	flags := strings.Fields(`
		--max-open-transactions 1001 --transactions-retained 1002 --retention 61s --max-operations 11 --max-keys 12
		--max-key-waiters 13 --max-lock-wait 2s --history 5h --history-bytes 300MiB --max-prepared-time 4s
		--max-outbox-actions 1003 --max-outbox-bytes 50MiB --max-request-bytes 2MiB --max-waiting-requests 500
		--max-answer-memory 70MiB --request-timeout 21s --max-in-flight 14 --prepare-timeout 6s --finish-timeout 7s
		--snapshot-bytes 9MiB --min-free-space 10MiB`)
	c := &cli{Agent: agentCmd{Databases: agentCommands(databases)}}
	parser := kong.Must(c, config.Flags(databases...), config.Groups)
	if _, err := parser.Parse(append([]string{"serve", "--data", t.TempDir()}, flags...)); err != nil {
		t.Fatal(err)
	}
	registry, log := prometheus.NewRegistry(), slog.New(slog.DiscardHandler)
	cfg, err := c.Serve.nodeConfig(nil, newWatchedFiles(registry, log), registry, log)
	if err != nil {
		t.Fatal(err)
	}
	shard, api := cfg.Node.Shard, cfg.API.Limits
	for name, limit := range map[string]struct{ got, want any }{
		"open transactions":     {shard.MaxOpenTransactions, 1001},
		"retained transactions": {shard.RetainedTransactions, 1002},
		"retention":             {shard.RetentionMs, uint64(61_000)},
		"operations":            {api.MaxOperations, 11},
		"keys":                  {api.MaxKeys, 12},
		"key waiters":           {shard.MaxKeyWaiters, 13},
		"lock wait":             {shard.MaxLockWaitUs, int64(2_000_000)},
		"history age":           {cfg.History.MaxAge, 5 * time.Hour},
		"history bytes":         {cfg.History.MaxBytes, uint64(300 << 20)},
		"prepared time":         {shard.MaxPreparedUs, int64(4_000_000)},
		"outbox actions":        {shard.MaxOutboxActions, 1003},
		"outbox bytes":          {shard.MaxOutboxBytes, 50 << 20},
		"request bytes":         {api.MaxRequestBytes, 2 << 20},
		"requests in flight":    {api.MaxRequestsInFlight, 500},
		"requests in a shard":   {shard.MaxWaitingRequests, 500},
		"connections":           {api.MaxConnections, 2*500 + 1024},
		"unread responses":      {api.MaxResponseBytesInFlight, int64(70 << 20)},
		"request timeout":       {api.RequestTimeout, 21 * time.Second},
		"calls in flight":       {cfg.Node.DefaultMaxInFlight, 14},
		"prepare timeout":       {cfg.Node.DefaultPrepareTimeout, 6 * time.Second},
		"finish timeout":        {cfg.Node.DefaultFinishTimeout, 7 * time.Second},
		"snapshot bytes":        {cfg.Log.SnapshotAfterBytes, int64(9 << 20)},
		"free space":            {cfg.Log.MinFreeBytes, uint64(10 << 20)},
	} {
		if limit.got != limit.want {
			t.Errorf("%s: got %v, want %v", name, limit.got, limit.want)
		}
	}
}
