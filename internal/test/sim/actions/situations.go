package actions

import "github.com/assent-tx/assent/internal/test/sim"

// The situations that a batch of seeds must reach.
var (
	situations sim.Situations

	Crash         = situations.New("node crashed")
	Deposed       = situations.New("leader deposed but not yet notified")
	AppendsFailed = situations.New("appends lost in the middle of a term")
	Stale         = situations.New("entry of an earlier term appended")
	Silent        = situations.New("service silent")
	Stuck         = situations.New("undo kept failing")

	Committed     = situations.New("transaction with actions committed")
	Aborted       = situations.New("transaction with actions aborted")
	Undone        = situations.New("action undone")
	AskedFirst    = situations.New("do retried after the abort to learn its result")
	Tombstone     = situations.New("action undone before it was done")
	LateDo        = situations.New("do arrived after its undo")
	Delivered     = situations.New("action done after the commit")
	HeldBack      = situations.New("action held back by a hazard")
	RanAfterAll   = situations.New("held action run by an operator")
	Dropped       = situations.New("held action dropped by an operator")
	SettledAction = situations.New("action settled by an operator")
	CheckCommits  = situations.New("silent client's transaction committed by its check")
	CheckAborts   = situations.New("silent client's transaction aborted by its check")
	Forgotten     = situations.New("row of an action forgotten")
	TwoAtService  = situations.New("prepared branch and action at one service, under locks")

	NotContacted = situations.New("started action ended as not contacted")
	DoubtUndone  = situations.New("in-doubt action had succeeded")
	DoubtHazard  = situations.New("in-doubt action became a hazard")
	Unusable     = situations.New("action undone without its result")
	Overtaken    = situations.New("message delivered while another of its service kept failing")
	Restored     = situations.New("cluster restored from a backup")
	Released     = situations.New("paused shard released")
	Diverged     = situations.New("restored transaction listed, whose effects do not fit its outcome")

	RestoredChecked = situations.New("restored transaction that may lack steps committed by its check")
)

// The situations that a batch of seeds with wrong clocks must reach.
var (
	clockSituations sim.Situations

	DelayAfterJump   = clockSituations.New("delayed message sent after a clock was corrected")
	TimeoutAfterJump = clockSituations.New("saga timed out after a clock was corrected")
)
