package findings

import (
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// remedies returns the remedies that are known for the error of a call to a service, if any. They come first in a
// finding. A text only selects advice here: it never decides whether the service is running.
func remedies(v *wire.Service, lastError string) []Way {
	if ways := grpcRemedies(v.Name, lastError); ways != nil {
		return ways
	}
	switch rm.Cause(lastError) {
	case rm.Slow:
		return []Way{{
			Case:   "It is slow",
			Advice: "Register it with a longer timeout: --action-timeout for an action, --prepare-timeout or --finish-timeout for other calls.",
		}}
	case rm.ErrorInBody:
		return []Way{{
			Case:   "That response body means success",
			Advice: "Register the action with any_body. Until then, a 2xx with an HTML page or a JSON error counts as a failure.",
		}}
	case rm.WrongResponder:
		return []Way{
			{
				Case:   "Another program has its address",
				Advice: "Give the service that address back, or run it at another. The calls are retried until it responds.",
			},
			{
				Case:   "It was downgraded, or a gateway drops the header",
				Advice: "An instance that renews is trusted again within a minute. Register any other service again.",
			},
		}
	case rm.InProgress:
		return []Way{{Case: "202 means success", Advice: "Add 202 to the action's done statuses. Until then, the request is repeated."}}
	case rm.RateLimited:
		return []Way{rateRemedy(v)}
	case rm.StatusNotFound:
		return statusURLRemedies(v)
	}
	if lastError == rm.VoteOverdue {
		return []Way{
			{Case: "A prepare waits for a lock in its database", Advice: "End the transaction of the session that holds the lock."},
			{Case: "It hangs or is overloaded", Advice: "Check its log and its load."},
			{Case: "Its prepares need that long", Advice: "Give the transactions a longer timeout."},
		}
	}
	if strings.Contains(lastError, "x509:") && !respondsWithErrors(&v.Health) { // in a response, it is about the service's own server
		return []Way{wakeRemedy(v.Name, "Its certificate is not accepted", "Renew it, or add its CA to --participant-ca.")}
	}
	if rm.IsConflict(lastError) {
		return []Way{wakeRemedy(v.Name, "Another session holds a lock in its database", "End that session's transaction.")}
	}
	if t := troubleOf(lastError); t != nil {
		return []Way{wakeRemedy(v.Name, t.when, t.advice)}
	}
	return nil
}

// rateRemedy is for a service that responds with 429.
func rateRemedy(v *wire.Service) Way {
	w := Way{
		Case:    "It has a rate limit",
		Advice:  "Declare the calls a second that it accepts. Assent then keeps below that rate.",
		Command: "assent service put " + v.Name + " --calls-per-second N",
	}
	if rate := v.DeclaredRate(); rate > 0 {
		w.Case = "Its rate limit is lower than declared, or other clients share it"
		w.Advice = "Lower the declared rate, which is " + formatRate(rate) + ". A change takes a minute to show here."
	}
	return w
}

// statusURLRemedies is for a service whose responses cannot be confirmed, because its status URL responds with 404.
func statusURLRemedies(v *wire.Service) []Way {
	serve := wakeRemedy(v.Name, "It should have a status endpoint",
		`Make the status URL respond with 200 and the branch's outcome, which is {"outcome":"unknown"} for a branch that it lacks.`)
	if v.Identity != "" { // SDKs and agents serve the URL, and would register it again
		serve.Case, serve.Advice = "A gateway does not pass the status URL on", "Route that URL to the service, like its commit URL."
		return []Way{serve}
	}
	return []Way{
		{
			Case:    "It has no status endpoint",
			Advice:  "Register it without a status URL, which --base adds." + repeatSettings,
			Command: putWithoutStatus(v), Action: ShowService, Target: v.Name,
		},
		serve,
	}
}

// trouble is a common problem behind a failed call.
type trouble struct {
	when, advice string
	phrases      []string // in lower case; parts of the errors of the coordinator, the agents and the SDKs
}

// troubles is in the order in which it is searched. An agent that cannot log in also says that it is not connected, so
// the outage comes last.
var troubles = []trouble{
	{
		"The service itself sends that response", "Make it state the outcome in the body. A bare 2xx could come from a gateway.",
		[]string{wire.OutcomeRequired},
	},
	{
		"That response body means success", "Describe it in the action's registration, with --done-body or --undone-body.",
		[]string{wire.BodyUndescribed},
	},
	{
		"Its server rejects its login", "Correct the user or password in its DSN or password file, or restore the account at the server.",
		[]string{
			"rejected the login", "rejected the user name or password", "password authentication failed", "access denied for user",
			"authorization violation", "authentication expired", "authentication revoked", "username or password not allowed",
			"sasl_authentication_failed", "check the dsn's user", "check the credentials",
		},
	},
	{
		"Its account lacks a permission", "Grant the permission that the last error or the service's log names.",
		[]string{"lacks a privilege", "denied access", "not_authorized", "needs the permission", "user may not"},
	},
	{
		"Its server is read-only", "Make the server writable, or point the service's DSN at the primary.",
		[]string{"is read-only", "is a standby", "is a replica"},
	},
	{
		"Its stream is sealed", "Give the subject to a new stream. A sealed stream accepts no message, and cannot be unsealed.",
		[]string{"is sealed", "sealed stream"},
	},
	{
		"Its stream or queue is full", "Let its consumers catch up, or raise its limit at the broker.",
		[]string{"maximum messages", "maximum bytes", "it is full or unavailable"},
	},
	{
		"Its queue or partition is unavailable", "Bring back the broker's nodes that hold it.",
		[]string{"does not confirm messages", "too few in-sync replicas", "not_enough_replicas"},
	},
	{
		"Its server is full", "Free up disk space or memory there, or raise the limit that the last error names.",
		[]string{
			"disk or table is full", "out of memory", "maxmemory", "misconf ", "resource alarm", "insufficient resources",
			"insufficient storage", "resource limits exceeded", "kafka_storage_error",
		},
	},
	{
		"Its server is down", "Bring the database or broker back, or correct its address in the DSN. The service reconnects by itself.",
		[]string{
			"the connection to its server failed", "closed or rejected the connection", "starting or shutting down",
			"the server closed the connection", "the database is unavailable", "cannot reach kafka", "not connected to",
		},
	},
}

func troubleOf(lastError string) *trouble {
	text := strings.ToLower(lastError)
	for i := range troubles {
		if slices.ContainsFunc(troubles[i].phrases, func(phrase string) bool { return strings.Contains(text, phrase) }) {
			return &troubles[i]
		}
	}
	return nil
}
