package findings

import (
	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// The first remedy for any timeout. A frozen process still accepts connections, so a timeout does not show that a service
// is alive. If it is not, a longer timeout only keeps keys locked for longer.
const (
	frozenCase   = "It is frozen or overloaded"
	frozenAdvice = "Check that it is alive: send it a request, and look at its log and its load. Restart it if it hangs."
)

// remediesFor returns the remedies that are known for the error of a call to a service, if any. They come first in a
// finding. A text only selects advice here: it never decides whether the service is running.
func remediesFor(v *wire.Service, cause failure.Cause, lastError string) []Remedy {
	advise := func(when, advice string) []Remedy { return []Remedy{{Case: when, Advice: advice}} }
	wake := func(when, advice string) []Remedy { return []Remedy{wakeRemedy(v.Name, when, advice)} }
	switch wire.CauseOf(cause, lastError) {
	case failure.Slow:
		return append(wake(frozenCase, frozenAdvice), Remedy{
			Case:   "It responds, but needs more time",
			Advice: "Register it with a longer timeout: --action-timeout for an action, --prepare-timeout or --finish-timeout for other calls.",
		})
	case failure.ErrorInBody:
		return errorBodyRemedies("an HTML page, or JSON without a constant member")
	case failure.WrongResponder:
		return []Remedy{
			{
				Case:   "Another program has its address",
				Advice: "Give the service that address back, or run it at another. The calls are retried until it responds.",
			},
			{
				Case:   "It was downgraded, or a gateway drops the header",
				Advice: "An instance that renews is trusted again within a minute. Register any other service again.",
			},
		}
	case failure.InProgress:
		return advise("202 means success", "Add 202 to the action's done statuses. Until then, the request is repeated.")
	case failure.RateLimited:
		return []Remedy{rateRemedy(v)}
	case failure.StatusNotFound:
		return statusURLRemedies(v)
	case failure.VoteOverdue:
		return []Remedy{
			{Case: frozenCase, Advice: frozenAdvice},
			{Case: "A prepare waits for a lock in its database", Advice: "End the transaction of the session that holds the lock."},
			{Case: "Its prepares need that long", Advice: "Give the transactions a longer timeout."},
		}
	case failure.LockConflict:
		return wake("Another session holds a lock in its database", "End that session's transaction.")
	case failure.OutcomeRequired:
		return wake("The service itself sends that response",
			`Make it respond to a commit with 200 {"outcome":"committed"}, and to a rollback with 200 {"outcome":"rolled_back"}. `+
				"A response without the outcome could come from a gateway.")
	case failure.BodyUndescribed:
		return wake("That response body means success", "Describe it in the action's registration, with --done-body or --undone-body.")
	case failure.CodeUnlisted:
		return []Remedy{
			{
				Case:   "That code means that nothing was done",
				Advice: "Add the code to the action's --refused. Do so for ALREADY_EXISTS if anyone else may use the name. A message cannot refuse.",
			},
			{
				Case: "Only an earlier attempt of the same call can cause that code",
				Advice: "Add the code to the action's --done. For ALREADY_EXISTS, the name must be unique to the transaction, " +
					"or an undo deletes someone else's work.",
			},
		}
	case failure.ErrorInMessage:
		return errorBodyRemedies("a message without a constant field")
	case failure.Unencodable:
		return advise("The registration does not fit the stored payload or result",
			"Keep the descriptors, and register an undo_request that needs only what is stored. "+
				"If the action used HTTP when the transaction began, register those URLs again until it has ended.")
	case failure.NotGRPC:
		return advise("Its port has TLS, or another protocol",
			"Register the port of its gRPC server, with grpcs:// if that has TLS. A proxy in between must accept HTTP/2.")
	case failure.Unimplemented:
		return wake("Its server lacks the method",
			"Deploy a version that has the method, or correct the registered address or the proxy's route.")
	case failure.GRPCUnavailable:
		return wake("A proxy responds in its place", "Start the server behind the proxy, or check the proxy's log.")
	case failure.BadCertificate:
		if !respondsWithErrors(&v.Health) { // if parsed from a response, the cause is about the service's own server
			return wake("Its certificate is not accepted", "Renew it, or add its CA to --participant-ca.")
		}
	default:
	}
	if r, known := serverRemedies[wire.ParseServerProblem(lastError)]; known && mayHaveAgent(v) {
		return wake(r.when, r.advice)
	}
	return nil
}

// errorBodyRemedies is for an action whose 2xx has a body that looks like an error. aboutPages ends the first advice.
// errorBodyRemedies is for a response that looks like an error. indescribable names the successes that no description matches.
func errorBodyRemedies(indescribable string) []Remedy {
	return []Remedy{
		{
			Case: "That response means success",
			Advice: "Describe a success with --done-body or --undone-body. Until then, the call is repeated. " +
				"If a success is " + indescribable + ", use --any-body, which hides real errors too.",
		},
		{
			Case:   "That response is a refusal, such as a declined payment",
			Advice: "Describe it with --refused-body. Until then, the transaction's earlier actions are not undone.",
		},
	}
}

// rateRemedy is for a service that responds with 429.
func rateRemedy(v *wire.Service) Remedy {
	w := Remedy{
		Case:    "It has a rate limit",
		Advice:  "Declare the calls a second that it accepts. Assent then keeps below that rate.",
		Command: "assent service put " + v.Name + " --calls-per-second N",
		Action:  SetRate, Target: v.Name,
	}
	if rate := v.DeclaredRate(); rate > 0 {
		w.Case = "Its rate limit is lower than declared, or other clients share it"
		w.Advice = "Lower the declared rate, which is " + formatRate(rate) + ". A change takes a minute to show here."
	}
	return w
}

// statusURLRemedies is for a service whose responses cannot be confirmed, because its status URL responds with 404.
func statusURLRemedies(v *wire.Service) []Remedy {
	serve := wakeRemedy(v.Name, "It should have a status endpoint",
		`Make the status URL respond with 200 and the branch's outcome, which is {"outcome":"unknown"} for a branch that it lacks.`)
	if v.Identity != "" { // SDKs and agents serve the URL, and would register it again
		serve.Case, serve.Advice = "A gateway does not pass the status URL on", "Route that URL to the service, like its commit URL."
		return []Remedy{serve}
	}
	return []Remedy{
		{
			Case:    "It has no status endpoint",
			Advice:  "Register it without a status URL, which --base adds." + repeatSettings,
			Command: putWithoutStatus(v), Action: ShowService, Target: v.Name,
		},
		serve,
	}
}

// serverRemedies applies only to a service that may be an agent.
var serverRemedies = map[wire.ServerProblem]struct{ when, advice string }{
	wire.PermissionMissing: {"Its account lacks a permission", "Grant the permission that the last error or the service's log names."},
	wire.ServerReadOnly:    {"Its server is read-only", "Make the server writable, or point the service's DSN at the primary."},
	wire.QueueFull:         {"Its stream or queue is full", "Let its consumers catch up, or raise its limit at the broker."},
	wire.QueueUnavailable:  {"Its queue or partition is unavailable", "Bring back the broker's nodes that hold it."},
	wire.ServerFull:        {"Its server is full", "Free up disk space or memory there, or raise the limit that the last error names."},
	wire.LoginRejected: {
		"Its server rejects its login", "Correct the user or password in its DSN or password file, or restore the account at the server.",
	},
	wire.StreamSealed: {
		"Its stream is sealed", "Give the subject to a new stream. A sealed stream accepts no message, and cannot be unsealed.",
	},
	wire.ServerDown: {
		"Its server is down", "Bring the database or broker back, or correct its address in the DSN. The service reconnects by itself.",
	},
}
