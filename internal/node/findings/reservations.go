package findings

import (
	"context"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// findStuckReservation returns "ID/BRANCH" of a reservation that the service fails to end, or "" if a sample has none.
func findStuckReservation(ctx context.Context, from Source, service string) string {
	// On error, the finding just has less detail.
	page, _ := from.Transactions(ctx, wire.ListQuery{Service: service, State: wire.ListInDoubt, PageSize: sampleSize})
	for _, t := range page.Transactions {
		for _, b := range t.Branches {
			if b.Service == service && b.StuckReservation() {
				return t.ID + "/" + b.ID
			}
		}
	}
	return ""
}

// reservationRemedies replace the advice to settle, after which the reservation's statements would still run.
func reservationRemedies(service, branch string) []Remedy {
	return []Remedy{
		wakeRemedy(service, "The data or the schema is wrong",
			"Correct it, or end the session that locks the rows. Do not apply their effect by hand."),
		{
			Case: "A confirm or cancel is wrong", Advice: "Correct the agent's operations file, then retry the failing reservations with it. " +
				"Leave the operation's reserve as it is.",
			Command: "assent txn repair --service " + service, Action: Repair, Target: branch,
		},
		{
			Case: "It will never succeed", Advice: "Discard the reservation. Correct its data by hand only if the response says so.",
			Command: "assent txn discard " + branch + " --reason TEXT", Action: Repair, Target: branch,
		},
	}
}

func settledReservationRemedies(service string) []Remedy {
	return []Remedy{
		{
			Case:    "It was settled",
			Advice:  "Its confirm or cancel can still run. Find its branch.",
			Command: "assent txn list --state hazard --service " + service,
			Filter:  Filter{List: Transactions, Service: service, State: wire.ListHazard},
		},
		{Case: "Its statements should run", Advice: "Correct the agent's operations file, then retry.", Command: "assent txn repair ID/BRANCH"},
		{Case: "You correct its data by hand", Advice: "Discard it first.", Command: "assent txn discard ID/BRANCH --reason TEXT"},
	}
}
