package server

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/assent-tx/assent/internal/wire"
)

// What actions return counts, and is left out, like the results of prepared branches.
func TestLargeResultsOfActions(t *testing.T) {
	result := []byte(`"` + strings.Repeat("x", 1<<20) + `"`)
	var saga wire.Transaction
	for range 5 {
		saga.Branches = append(saga.Branches, wire.Branch{Action: "book", Result: result})
	}
	message := transactionProto(&saga)
	fit(message)
	first, last := message.GetBranches()[0], message.GetBranches()[4]
	if proto.Size(message) > maxAnswerBytes || len(first.GetResult()) != len(result) || first.GetResultsOmitted() || !last.GetResultsOmitted() {
		t.Errorf("%d bytes, %d of the first result", proto.Size(message), len(first.GetResult()))
	}
	answer := transactionJSON(&saga)
	whole := sizeOf(&answer)
	if omitResults(&answer); whole < 5<<20 || sizeOf(&answer) > largeAnswerBytes || !answer.Branches[0].ResultsOmitted {
		t.Errorf("%d bytes, and %d without results", whole, sizeOf(&answer))
	}
}
