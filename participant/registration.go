package participant

import (
	"context"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/text/input"
	"github.com/assent-tx/assent/participant/internal/serve"
)

// Registration is the body of PUT /v1/services/{name}.
type Registration struct {
	HTTP         Endpoints           `json:"http,omitzero"` // zero if the service has only actions
	Capabilities []string            `json:"capabilities,omitempty"`
	Isolation    string              `json:"isolation,omitempty"` // "coordinator" (default) or "participant"
	RequireKeys  bool                `json:"require_keys,omitempty"`
	Limits       *RegistrationLimits `json:"limits,omitempty"`

	Actions map[string]ActionEndpoints `json:"actions,omitempty"` // by name

	// LockPartitions is the number of shards that share the service's locks.
	// 0 keeps the registered value, which is 1 for a new service.
	LockPartitions uint32 `json:"lock_partitions,omitempty"`
	// LockPartitionDepth is how many leading segments of a key select its shard: 1, or 2 together with LockPartitions,
	// which spreads the keys "account/N". A shorter key is locked in all of the service's shards.
	// 0 keeps the registered value, which is 1 for a new service.
	LockPartitionDepth uint32 `json:"lock_partition_depth,omitempty"`

	// Identity identifies the data behind the service. It is at most 64 printable ASCII characters,
	// generated randomly once and stored with the data. Registering the same name with another identity
	// fails with ErrIdentity. It is optional.
	Identity string `json:"identity,omitempty"`
	// Broker identifies the message broker behind a service that has only actions, in at most 128 printable ASCII
	// characters without spaces. Registering another broker fails with ErrIdentity until an operator accepts that
	// broker. The field is optional.
	Broker string `json:"broker,omitempty"`

	// Instance names one of several processes that serve the service and share its data. The registration
	// then adds or renews that instance. Without a name it replaces the service's nameless instance, which
	// never expires. KeepRegistered derives a name from the address if Instance is empty.
	Instance string `json:"instance,omitempty"`
	// Exclusive makes the coordinator call one instance at a time, and keep the others as standbys.
	Exclusive bool `json:"exclusive,omitempty"`
	// Zone is where this instance runs. A node prefers the healthy instances whose zone equals the node's
	// --zone. RegistrationFor takes the zone from ASSENT_ZONE.
	Zone string `json:"zone,omitempty"`

	// OwnWatermark declares that Call.ForgottenBelow is stored for this service alone, and applied only to
	// this service's records. Once all instances set OwnWatermark, the deletion of those records no longer
	// waits for the work of other services. A Participant sets the field.
	OwnWatermark bool `json:"own_watermark,omitempty"`

	// JointCommits declares that the instance checks joint commits, and recovers their branches. Only Assent's SQL agents
	// set it.
	JointCommits bool `json:"joint_commits,omitempty"`
	// JointXA declares that the instance also recovers the branches that MySQL has prepared. Only Assent's MySQL agent sets it.
	JointXA bool `json:"joint_xa,omitempty"`

	// Operations declares the service's operations by the "op" of their payloads, so that the coordinator
	// derives their lock keys.
	Operations map[string]Declaration `json:"operations,omitempty"`

	// bound returns the only cluster that may use the service. If it is nil or returns "", any cluster may
	// use the service.
	bound func(context.Context) (string, error)
	// admitsTests exempts the clusters of package assenttest from bound.
	admitsTests bool
	// checkURL fails if the handler would refuse the calls that arrive at the registered URL. It is nil if the handler's
	// Trust is unknown.
	checkURL func() error
}

// Declaration describes the parameters of an operation, and the locks that follow from them.
type Declaration struct {
	// Params maps the name of each parameter, a top-level field of the payload, to its type: integer, number,
	// string, uuid, boolean or json, followed by [] for a list.
	Params map[string]string `json:"params,omitempty"`
	// Locks are the locks to take. If Locks is empty, the operation locks its whole service.
	Locks []LockTemplate `json:"locks,omitempty"`
	// Writes declares that the operation writes although all its keys are shared. Otherwise such an operation counts as a
	// read, which a client may leave in place when it rolls back to a savepoint.
	Writes bool `json:"writes,omitempty"`
}

// LockTemplate describes a lock whose key depends on parameters.
//
// The mode "commute" lets several transactions hold the key at once, and excludes all other modes. Use it only for
// operations that reserve, and that give the same state in any order; see docs/guides/reservations.md.
type LockTemplate struct {
	Key  string `json:"key"`            // such as "account/{account}"; a list parameter gives one key per element
	Mode string `json:"mode,omitempty"` // "exclusive" (default), "shared", "update" or "commute"
}

// Endpoints are the URLs the coordinator calls.
type Endpoints struct {
	Prepare  string `json:"prepare"`
	Commit   string `json:"commit"`
	Rollback string `json:"rollback"`
	Status   string `json:"status,omitempty"`
	Execute  string `json:"execute,omitempty"` // empty if nothing is executed before prepare
	// InDoubt lists the prepared branches for the coordinator's sweep. If it is empty, the service is
	// not swept.
	InDoubt string `json:"in_doubt,omitempty"`
	// Vote is the URL that votes on the branches that applications prepare themselves. If it is empty, the service can
	// have no such branches.
	Vote string `json:"vote,omitempty"`
	// Batch receives several calls in one request. If it is empty, each call is a request of its own. It is
	// omitted if Commit is not in the same directory.
	Batch string `json:"batch,omitempty"`
}

// ActionEndpoints are the URLs of an action, and the rules for interpreting its responses.
type ActionEndpoints struct {
	Do   string `json:"do"`
	Undo string `json:"undo,omitempty"` // empty if the action cannot be undone; it then runs after the commit
	// Validate is called before the commit to check the payload of an action that will run after it.
	Validate string `json:"validate,omitempty"`
	// Run receives the messages with one order key in place of Do; see ActionInfo.Runs.
	Run string `json:"run,omitempty"`
	// OrderBy names the rule by which the coordinator derives order keys from the payload: "kafka_key". The value "list"
	// is reserved for Assent's own agents.
	OrderBy string `json:"order_by,omitempty"`
	// Tombstone declares two things. If the undo arrives before the do, the action refuses permanently. And the undo
	// does not depend on the result that the coordinator sends with it.
	Tombstone bool  `json:"tombstone,omitempty"`
	Refused   []int `json:"refused,omitempty"` // HTTP statuses from 400 to 499 that mean a refusal, besides 422

	// The next four fields adapt the coordinator to an API that is not built on this package.
	Done    []int `json:"done,omitempty"`     // statuses of do that mean success, replacing the default (2xx except 202)
	Undone  []int `json:"undone,omitempty"`   // further statuses that end an undo, such as that of "already refunded"
	Retry   []int `json:"retry,omitempty"`    // statuses that are never a refusal, even 422
	AnyBody bool  `json:"any_body,omitempty"` // a success counts even if its body is an HTML page or a JSON error

	// The next three fields describe the bodies of 2xx responses by their JSON members, such as {"code": 0}. If
	// DoneBodies is set, a do is retried after any 2xx that neither matches nor is a refusal. UndoneBodies does the
	// same for an undo.
	DoneBodies    []map[string]any `json:"done_bodies,omitempty"`
	RefusedBodies []map[string]any `json:"refused_bodies,omitempty"`
	UndoneBodies  []map[string]any `json:"undone_bodies,omitempty"`

	// Params and Locks are as in a Declaration. Only an action with an Undo may have them.
	Params map[string]string `json:"params,omitempty"`
	Locks  []LockTemplate    `json:"locks,omitempty"`

	Credential string `json:"credential,omitempty"` // names a set of headers in the coordinator's configuration
	Timeout    string `json:"timeout,omitempty"`    // per attempt, as a Go duration
}

// RegistrationLimits are the limits that the coordinator observes when it calls the service.
type RegistrationLimits struct {
	MaxInFlight    int    `json:"max_in_flight,omitempty"`   // concurrent calls
	PrepareTimeout string `json:"prepare_timeout,omitempty"` // per attempt, as a Go duration
	FinishTimeout  string `json:"finish_timeout,omitempty"`  // per attempt of a commit or rollback, likewise
}

// Registration returns the registration of this participant, whose Handler the coordinator reaches under
// baseURL. The caller may modify it before registering.
func (p *Participant) Registration(baseURL string) Registration {
	r := RegistrationFor(p, baseURL)
	r.Limits = &RegistrationLimits{MaxInFlight: p.cfg.Limits.MaxInFlight}
	r.OwnWatermark = true // see backend/scope.go
	r.JointCommits = p.checker != nil
	if p.executor == nil {
		r.HTTP.Execute = ""
	}
	if p.preparer == (onlyActions{}) {
		r.HTTP, r.Capabilities = Endpoints{}, nil
	}
	r.Operations = dispatcher{operations: p.cfg.Operations}.declarations()
	for name, endpoints := range r.Actions { // in any order: the entries are independent
		endpoints.Params, endpoints.Locks = maps.Clone(p.cfg.Actions[name].Params), slices.Clone(p.cfg.Actions[name].Locks)
		r.Actions[name] = endpoints
	}
	r.admitsTests = !p.cfg.Dialect.native
	r.bound = func(ctx context.Context) (string, error) {
		return p.branches.BoundTo(p.mayOverflow(ctx, PhaseStatus)) // commits may be waiting for the registration
	}
	return r
}

// RegistrationFor returns the registration of a resource that NewHandler serves under baseURL. It
// declares every capability of the participant contract, and the caller may modify it. If the resource
// has the method Identity() string, that identity is registered. If it has the method
// Cluster(ctx) (string, error), it is registered only with the cluster that the method returns, if any.
func RegistrationFor(resource Resource, baseURL string) Registration {
	base := strings.TrimRight(baseURL, "/")
	r := Registration{Identity: identityOf(resource), Zone: input.Value(os.Getenv("ASSENT_ZONE"))}
	if _, only := resource.(actionsOnly); !only {
		r.HTTP = Endpoints{
			Prepare: base + "/prepare", Commit: base + "/commit",
			Rollback: base + "/rollback", Status: base + "/status", InDoubt: base + "/in-doubt", Batch: base + "/batch",
		}
		r.Capabilities = []string{"one_phase", "read_only", "list_in_doubt", "tombstone"}
	}
	if _, ok := resource.(executing); ok {
		r.HTTP.Execute = base + "/execute"
	}
	if _, ok := resource.(voting); ok {
		r.HTTP.Vote = base + "/vote"
	}
	if bound, ok := resource.(interface {
		Cluster(ctx context.Context) (string, error)
	}); ok {
		r.bound = bound.Cluster
	}
	if p, ok := resource.(participantResource); ok {
		r.checkURL = func() error { return p.participant().checkURL(base) }
	}
	if actions := ActionsOf(resource); actions != nil {
		r.Actions = make(map[string]ActionEndpoints)
		for name, info := range actions.Actions() { // in any order: the result is a map
			prefix := base + "/actions/" + name
			endpoints := ActionEndpoints{Do: prefix + "/do"}
			if info.Undo {
				endpoints.Undo, endpoints.Tombstone = prefix+"/undo", !info.external
			}
			if info.Validate {
				endpoints.Validate = prefix + "/validate"
			}
			if info.timeout > 0 {
				endpoints.Timeout = info.timeout.String()
			}
			if info.Runs {
				endpoints.Run = prefix + "/" + runRoute
			}
			r.Actions[name] = endpoints
		}
	}
	return r
}

// checkURL rejects a URL beyond loopback for a participant that serves only its own host. Otherwise a new instance would
// look healthy, while it refuses even the commits of prepared branches.
func (p *Participant) checkURL(baseURL string) error {
	if p.servesOtherHosts.Load() {
		return nil
	}
	return serve.CheckLocalURL(baseURL)
}

// address returns one of the service's URLs.
func (r *Registration) address() string {
	if r.HTTP.Commit == "" && len(r.Actions) > 0 {
		return r.Actions[slices.Min(slices.Collect(maps.Keys(r.Actions)))].Do
	}
	return r.HTTP.Commit
}
