package findings

import (
	"strings"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// grpcRemedies returns the remedies for the errors that only the calls of gRPC actions have.
func grpcRemedies(service, lastError string) []Way {
	switch {
	case strings.Contains(lastError, wire.CodeUnlisted):
		return []Way{
			{Case: "That code means that nothing was done", Advice: "Add the code to the action's --refused. A message cannot refuse."},
			{Case: "That code means that an earlier attempt succeeded", Advice: "Add the code to the action's --done."},
		}
	case rm.Cause(lastError) == rm.ErrorInBody && strings.Contains(lastError, "gRPC status 0"):
		return []Way{{Case: "That response means success", Advice: "Describe a success with --done-body or --undone-body."}}
	case strings.HasPrefix(lastError, "not sent") && strings.Contains(lastError, wire.Unencodable):
		return []Way{{
			Case: "The registration does not fit the stored payload or result",
			Advice: "Keep the descriptors, and register an undo_request that needs only what is stored. " +
				"If the action used HTTP when the transaction began, register those URLs again until it has ended.",
		}}
	case strings.HasPrefix(lastError, wire.NotGRPC):
		return []Way{{
			Case:   "Its port has TLS, or another protocol",
			Advice: "Register the port of its gRPC server, with grpcs:// if that has TLS. A proxy in between must accept HTTP/2.",
		}}
	case strings.HasPrefix(lastError, "gRPC status 12 "):
		return []Way{wakeRemedy(service, "Its server lacks the method",
			"Deploy a version that has the method, or correct the registered address or the proxy's route.")}
	case strings.HasPrefix(lastError, "gRPC status 14 "):
		return []Way{wakeRemedy(service, "A proxy responds in its place", "Start the server behind the proxy, or check the proxy's log.")}
	}
	return nil
}
