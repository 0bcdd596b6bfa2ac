package findings

import (
	"strings"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// grpcRemedies returns the remedies for the errors that only the calls of gRPC actions have.
func grpcRemedies(service, lastError string) []Way {
	switch {
	case strings.HasPrefix(lastError, "not sent") && strings.Contains(lastError, wire.Unencodable):
		return []Way{{
			Case:   "The registration does not fit the stored payload or result",
			Advice: "Register the action as it was when the transaction began, or with an undo_request that needs only what is stored.",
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
