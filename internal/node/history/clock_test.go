package history

import (
	"testing"
	"time"
)

const year = 365 * 24 * time.Hour

func TestClockWatchNoticesJumps(t *testing.T) {
	var c clockWatch
	for _, step := range []struct{ wall, uptime, want time.Duration }{
		{0, 0, 0},
		{time.Hour, time.Hour, time.Hour},
		{year, time.Hour + time.Second, 0},
		{year + time.Minute, time.Hour + time.Second + time.Minute, time.Minute},
		{2 * time.Hour, 2 * time.Hour, time.Hour - time.Second}, // a step back deletes nothing
	} {
		if got := c.steadyFor(time.UnixMilli(startMs).Add(step.wall), step.uptime); got != step.want {
			t.Errorf("wall clock at %v after %v: steady for %v, want %v", step.wall, step.uptime, got, step.want)
		}
	}
}

func TestWrongClockAtStartDeletesNothing(t *testing.T) {
	f := open(t, func(c *Config) { c.Refills = false })
	f.add(0, 1, 350)
	f.restart(func() { f.passedMs.Store(year.Milliseconds()) })
	f.change(f.maintain)
	f.lacks(350)

	f.passedMs.Add(maxClockProbation.Milliseconds()) // it was right after all
	f.change(f.maintain)
	f.lacks(350, Range{1, 350})
}

func TestRecordsThatExpiredEarlyAreFetchedAgain(t *testing.T) {
	f, full := open(t, nil), openAnother(t, nil)
	f.add(0, 1, 350)
	full.add(0, 1, 350)
	f.passedMs.Store(year.Milliseconds())
	f.change(f.maintain)
	f.lacks(350, Range{1, 350})

	f.restart(func() { f.passedMs.Store(350_000) })
	if part, err := f.Export(t.Context(), 0, 20, 1000, MaxPageBytes); err != nil || part.Next != 20 || part.Skipped != nil {
		t.Errorf("export = %+v, %v; want it to wait at 20", part, err)
	}
	f.fillFrom(full)
	f.restart(func() {})
	f.lacks(350)
}
