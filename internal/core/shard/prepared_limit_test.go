package shard

import "testing"

// slowActions gives every action the same timeout.
type slowActions int64

func (us slowActions) ActionTimeoutUs(string, string) int64 { return int64(us) }

func withSlowActions() Config {
	cfg := scenarioDefaults()
	cfg.Actions = slowActions(35_000_000)
	return cfg
}

func TestRunningActionExtendsThePreparedTime(t *testing.T) {
	const charging = "submit t1 a undoable=c timeout=300000; answer t1 0 yes"
	t.Run("until its timeout", func(t *testing.T) {
		p := newPlay(t, withSlowActions()).do(charging + "; after 5000; after 34999")
		p.lacks("ABORT")
		p.do("after 1").shows("PREPARED_TOO_LONG")
	})
	t.Run("after a change of leader", func(t *testing.T) {
		p := newPlay(t, withSlowActions()).do(charging + "; crash; lead; answer t1 0 yes; after 5000; after 30000")
		p.lacks("ABORT")
		p.do("answer t1 1 done").shows("COMMIT")
	})
	t.Run("by at most a minute", func(t *testing.T) {
		p := newPlay(t, withSlowActions()).do("submit t1 a undoable=c undoable=d timeout=300000; answer t1 0 yes; after 30000")
		p.do("answer t1 1 done; after 10000; after 24999").lacks("ABORT")
		p.do("after 1").shows("PREPARED_TOO_LONG")
	})
	t.Run("not if its call was undelivered", func(t *testing.T) {
		p := newPlay(t, withSlowActions()).do(charging + "; after 5000")
		p.lacks("ABORT")
		p.do("answer t1 1 unreached; after 0").shows("PREPARED_TOO_LONG")
	})
	t.Run("which the action's call must keep to", func(t *testing.T) {
		if left := newPlay(t, withSlowActions()).do(charging).calls[testID(1).String()+"/1"].TimeLeftUs; left != 40_000_000 {
			t.Errorf("the call has %d µs", left)
		}
	})
	t.Run("not a hard limit", func(t *testing.T) {
		cfg := withSlowActions()
		cfg.HardMaxPrepared = true
		newPlay(t, cfg).do(charging + "; after 5000").shows("PREPARED_TOO_LONG")
	})
}
