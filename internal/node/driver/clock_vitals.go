package driver

import (
	"math"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// addClockVitals adds this node's wall time to v, and whether the shards that it leads reject ids with that time.
func (d *Driver) addClockVitals(v *wire.Vitals) {
	const maxDurationMs = uint64(math.MaxInt64 / time.Millisecond)
	wallMs := d.now().WallMs
	v.Clock = time.UnixMilli(int64(wallMs)).UTC()
	for i := range v.Shards {
		replica := &v.Shards[i]
		if expired := d.runners[replica.Shard].expiredTimes.Load(); expired != nil && replica.Leading {
			replica.IDsExpiredFor = time.Duration(min(expired.RemainingMs(wallMs), maxDurationMs)) * time.Millisecond
		}
	}
}
