package wire

import "context"

// Backup is the state of every shard, captured at its leader.
type Backup struct {
	Cluster     string // 32 hexadecimal digits
	Incarnation uint64
	Sizes       []int64 // size of each shard's part, in bytes
	// Part streams a shard's part to put in chunks. Each part can be read only once, and must be read
	// promptly, because the captured state is not kept for long.
	Part func(ctx context.Context, shard uint32, put func([]byte) error) error
	// Release frees the parts that were not read. It must be called once, at the end.
	Release func()
}
