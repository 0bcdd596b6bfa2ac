package server

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Action results count toward the response size, and are omitted like those of prepared
// branches.
func TestOversizedActionResultsAreOmitted(t *testing.T) {
	result := []byte(`"` + strings.Repeat("x", 1<<20) + `"`)
	var saga wire.Transaction
	for range 5 {
		saga.Branches = append(saga.Branches, wire.Branch{Action: "book", Result: result})
	}
	message := transactionProto(&saga)
	fit(message)
	first, last := message.GetBranches()[0], message.GetBranches()[4]
	if proto.Size(message) > maxMessageBytes || len(first.GetResult()) != len(result) || first.GetResultsOmitted() || !last.GetResultsOmitted() {
		t.Errorf("%d bytes, %d of the first result", proto.Size(message), len(first.GetResult()))
	}
	answer := transactionJSON(&saga, maxDepth)
	whole := sizeOf(&answer)
	if omitResults(&answer); whole < 5<<20 || sizeOf(&answer) > largeResponseBytes || !answer.Branches[0].ResultsOmitted {
		t.Errorf("%d bytes, and %d without results", whole, sizeOf(&answer))
	}
}

// A large branch does not cost the others their payloads, and no branch loses data unmarked.
func TestGRPCOmitsAndMarksOnlyOversizedPayloads(t *testing.T) {
	small := [][]byte{[]byte("1")}
	message := transactionProto(&wire.Transaction{Branches: []wire.Branch{
		{Results: small, Payloads: [][]byte{make([]byte, maxMessageBytes)}}, {Results: small, Payloads: small},
	}})
	fit(message)
	large, other := message.GetBranches()[0], message.GetBranches()[1]
	if len(large.GetPayloads()) != 0 || !large.GetResultsOmitted() || len(other.GetPayloads()) != 1 || other.GetResultsOmitted() {
		t.Errorf("the large branch is marked: %t; the other is %v", large.GetResultsOmitted(), other)
	}
}
