package history

import "time"

// Deleting by age is irreversible on a single node, so it must not follow one wrong reading of the wall clock.

const (
	// maxClockStep is how far the wall clock may gain on the monotonic clock between two readings unnoticed.
	maxClockStep = time.Minute
	// maxClockProbation limits how long a new reading of the wall clock must hold before records expire by it.
	maxClockProbation = time.Hour
)

// clockWatch decides whether the wall clock can be trusted. Its zero value has seen no reading.
type clockWatch struct {
	wall     time.Time     // the previous reading
	uptime   time.Duration // monotonic time of that reading
	jumpedAt time.Duration // monotonic time of the first reading, or of the latest that jumped ahead
}

// steadyFor takes a reading of both clocks, and returns for how long the wall clock has not jumped ahead. The first
// reading counts as a jump, since a machine may boot with a wrong clock.
func (c *clockWatch) steadyFor(wall time.Time, uptime time.Duration) time.Duration {
	wall = wall.Round(0) // otherwise Sub would use its monotonic reading
	if c.wall.IsZero() || wall.Sub(c.wall)-(uptime-c.uptime) > maxClockStep {
		c.jumpedAt = uptime
	}
	c.wall, c.uptime = wall, uptime
	return uptime - c.jumpedAt
}
