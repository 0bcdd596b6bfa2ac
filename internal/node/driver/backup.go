package driver

import (
	"context"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

// maxBackupBytes limits the size of one shard's state in a backup file.
const maxBackupBytes int64 = 4 << 30

// BackupAt returns a snapshot of a shard that this node leads. As with log snapshots, the state is
// captured on the shard's loop and serialized outside it.
func (d *Driver) BackupAt(ctx context.Context, at uint32) (*txn.IndexedCapture, error) {
	return d.backup(ctx, at, func(capture func(*shard.Shard)) error { return d.lead(ctx, at, capture) })
}

// BackupOfReplica is like BackupAt, but returns what this node has applied even if it does not lead.
func (d *Driver) BackupOfReplica(ctx context.Context, at uint32) (*txn.IndexedCapture, error) {
	if at >= d.cfg.Shards {
		return nil, reason.New(reason.InvalidField, "", "there is no shard %d", at)
	}
	return d.backup(ctx, at, func(capture func(*shard.Shard)) error { return d.runners[at].run(ctx, capture) })
}

func (d *Driver) backup(ctx context.Context, at uint32, onLoop func(func(*shard.Shard)) error) (*txn.IndexedCapture, error) {
	leave, err := d.oneScan(ctx)
	if err != nil {
		return nil, err
	}
	var c *txn.Capture
	err = onLoop(func(sh *shard.Shard) {
		if sh.State().Shards() == d.cfg.Shards {
			c = sh.State().Capture()
		}
	})
	leave()
	if err != nil {
		return nil, err
	}
	if c == nil { // a follower's state is on the other side of a growth, and would not fit the other shards
		return nil, shard.NotLeader(at)
	}
	indexed := c.Index()
	if indexed.Size() > maxBackupBytes {
		return nil, reason.New(reason.RequestTooLarge, "retain fewer transactions: lower --retention or --transactions-retained",
			"the state of shard %d is larger than %d bytes", at, maxBackupBytes)
	}
	return indexed, ctx.Err()
}

// ReleaseAt ends the pause of a restored shard that this node leads. It is idempotent.
func (d *Driver) ReleaseAt(ctx context.Context, at uint32) error {
	if err := d.leads(at); err != nil {
		return err
	}
	token := shard.Token(d.tokens.Add(1))
	return asError(d.runners[at].do(ctx, token, &shard.EndPause{Token: token}, &shard.Cancel{}).Err)
}
