package assent

import (
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/assent-tx/assent/discovery"
)

// NewID returns a new transaction id: a UUIDv7 with the current time.
func NewID() string {
	var b [16]byte
	_, _ = rand.Read(b[6:]) // never returns an error; it crashes the process instead
	ms := uint64(time.Now().UnixMilli())
	for i := range 6 {
		b[i] = byte(ms >> (40 - 8*i))
	}
	b[6] = b[6]&0x0f | 0x70
	b[8] = b[8]&0x3f | 0x80
	h := hex.EncodeToString(b[:])
	return h[:8] + "-" + h[8:12] + "-" + h[12:16] + "-" + h[16:20] + "-" + h[20:]
}

// Each shard of a coordinator validates ids against its own time, and the local clock may be wrong.
// The client therefore stamps new ids with the time of their home shard, as last reported.

// clock tracks the offsets between the coordinator's shards and the local clock.
type clock struct {
	mu     sync.Mutex
	shards uint64
	ahead  map[uint64]time.Duration // by shard: how far it is ahead of the local clock
}

// maxShards bounds the size of clock.ahead.
const maxShards = 1 << 12

// newID is like NewID, but uses the time of the id's home shard. If like is not empty, the new id has
// the same home shard as like.
func (c *clock) newID(like string) string {
	if like == "" {
		return c.newIDAt("")
	}
	return c.newIDAt(like[15:18])
}

// newIDAt is like newID, but takes the three digits after the version, which select the home shard. If digits
// is empty, they are random.
func (c *clock) newIDAt(digits string) string {
	id := NewID()
	if digits != "" {
		id = id[:15] + digits + id[18:]
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.shards == 0 {
		return id
	}
	ms, home, ok := readID(id)
	if !ok { // the digits are not from a valid id, which the coordinator will report
		return id
	}
	var b [8]byte
	binary.BigEndian.PutUint64(b[:], uint64(max(0, ms+c.ahead[home%c.shards].Milliseconds())))
	h := hex.EncodeToString(b[2:])
	return h[:8] + "-" + h[8:] + id[13:]
}

// learn records the coordinator's time if err rejects id as expired or from the future. It reports
// whether the request may be retried with a new id: the request had no effect, and the id's timestamp
// was off. (If an earlier attempt may have been accepted, err is not an *Error.)
func (c *clock) learn(id string, err error) bool {
	refused, ok := err.(*Error) //nolint:errorlint // as call returns it
	if !ok || refused.Reason != discovery.ReasonIDFromFuture && refused.Reason != ReasonIDExpired {
		return false
	}
	coordinatorMs, err1 := strconv.ParseInt(refused.Details["coordinator_time_ms"], 10, 64)
	shards, err2 := strconv.ParseUint(refused.Details["shards"], 10, 64)
	made, home, ok := readID(id)
	if err1 != nil || err2 != nil || !ok || shards == 0 || shards > maxShards {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.shards != shards {
		c.shards, c.ahead = shards, map[uint64]time.Duration{}
	}
	c.ahead[home%shards] = time.Until(time.UnixMilli(coordinatorMs))
	off := time.Duration(coordinatorMs-made) * time.Millisecond
	return off.Abs() > time.Second
}

// readID returns an id's timestamp and the number that selects its home shard.
func readID(id string) (ms int64, home uint64, ok bool) {
	if len(id) != 36 {
		return 0, 0, false
	}
	ms, err1 := strconv.ParseInt(strings.Replace(id[:13], "-", "", 1), 16, 64)
	home, err2 := strconv.ParseUint(id[15:18], 16, 64)
	return ms, home, err1 == nil && err2 == nil
}
