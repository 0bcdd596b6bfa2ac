package outcome

// Repair is an operator's request to end a reservation whose confirm or cancel keeps failing. It is the member
// "repair" of a status call, so a participant that does not know it changes nothing.
type Repair struct {
	Decision Kind `json:"decision"` // Commit or Rollback
	// Discard ends the reservation without statements. Otherwise those of the current operations file run.
	Discard bool `json:"discard"`
	// DryRun changes nothing. Its result is Reserved if the repair would end the reservation.
	DryRun bool `json:"dry_run,omitempty"`
}

// DiscardPrefix begins the reason of the settlement that precedes a discard.
const DiscardPrefix = "discard requested: "

// The results of a Repair.
const (
	Retried          = "retried"
	Discarded        = "discarded" // also the Reason of such a row
	AlreadyDiscarded = "already_discarded"
	AlreadyConfirmed = "already_confirmed"
	AlreadyCanceled  = "already_canceled"
	NotReserved      = "not_reserved"
	Reserved         = "reserved"
)

// Next returns the transition of a reservation's row, and the repair's result. The row ends in the state that the
// decision would give it, so every version acknowledges that decision later without running statements.
func (r Repair) Next(row Row, stamp Stamp) (step Step, result string, err error) {
	if row.State != Prepared {
		return Step{Row: row, Response: Response{Value: row.status()}}, row.howEnded(), nil
	}
	step, err = Next(row, Call{Kind: r.Decision, Stamp: stamp})
	if err != nil {
		return Step{}, "", err
	}
	if r.DryRun {
		return Step{Row: row, Response: Response{Value: Prepared}}, Reserved, nil
	}
	if !r.Discard {
		return step, Retried, nil
	}
	step.Row.Reason, step.Work = Discarded, false
	return step, Discarded, nil
}

func (r Row) howEnded() string {
	switch {
	case r.State != Committed && r.State != RolledBack:
		return NotReserved
	case r.Reason == Discarded:
		return AlreadyDiscarded
	case r.State == Committed:
		return AlreadyConfirmed
	}
	return AlreadyCanceled
}
