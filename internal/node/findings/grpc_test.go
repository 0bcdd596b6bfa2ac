package findings

import (
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

func TestGRPCErrorsHaveTheirOwnRemedies(t *testing.T) {
	for want, lastError := range map[string]string{
		"--refused":          "gRPC status 5 (NOT_FOUND), " + wire.CodeUnlisted + ": no such card",
		"--done-body":        "error in the body of a response with gRPC status 0 (OK): an error",
		"undo_request":       "not sent: " + wire.Unencodable,
		"grpcs://":           wire.NotGRPC,
		"behind the proxy":   "gRPC status 14 (UNAVAILABLE): 502",
		"--calls-per-second": "gRPC status 8 (RESOURCE_EXHAUSTED)",
	} {
		if remedies := remediesFor(&wire.Service{}, "", lastError); len(remedies) == 0 || !strings.Contains(remedies[0].Advice+remedies[0].Command, want) {
			t.Errorf("%s: got %+v, want %q", lastError, remedies, want)
		}
	}
}

func TestAlreadyExistsIsDoneOnlyForUniqueNames(t *testing.T) {
	got := remediesFor(&wire.Service{}, failure.CodeUnlisted, "")
	if len(got) != 2 || !strings.Contains(got[0].Advice, "--refused. Do so for ALREADY_EXISTS") ||
		!strings.Contains(got[1].Advice, "unique to the transaction") {
		t.Errorf("%+v", got)
	}
}

func TestCommandForAMovedServiceKeepsItsUndo(t *testing.T) {
	v := &wire.Service{}
	v.Actions = []wire.Action{{DoURL: "grpc://stock/s.S/Reserve", UndoURL: "grpc://stock/s.S/Cancel", Refused: []uint32{9}}}
	if got := movedRemedy(v).Command; !strings.HasSuffix(got, "--descriptors FILE --undo ACTION=URL --refused ACTION=STATUS") {
		t.Error(got)
	}
}
