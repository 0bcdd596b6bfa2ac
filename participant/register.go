package participant

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/assent-tx/assent/discovery"
)

// Registration is the body of PUT /v1/services/{name}.
type Registration struct {
	HTTP         Endpoints           `json:"http,omitzero"` // zero if the service has only actions
	Capabilities []string            `json:"capabilities,omitempty"`
	Isolation    string              `json:"isolation,omitempty"` // "coordinator" (default) or "participant"
	RequireKeys  bool                `json:"require_keys,omitempty"`
	Limits       *RegistrationLimits `json:"limits,omitempty"`

	Actions map[string]ActionEndpoints `json:"actions,omitempty"` // by name

	LockPartitions uint32 `json:"lock_partitions,omitempty"` // number of shards that share its keys' locks; 0 means 1

	// Identity identifies the data behind the service. It is at most 64 printable ASCII characters,
	// generated randomly once and stored with the data. Registering the same name with another identity
	// fails with ErrIdentity. It is optional.
	Identity string `json:"identity,omitempty"`

	// bound returns the only cluster that may use the service. If it is nil or returns "", any may.
	bound func(context.Context) (string, error)
}

// Endpoints are the URLs the coordinator calls.
type Endpoints struct {
	Prepare  string `json:"prepare"`
	Commit   string `json:"commit"`
	Rollback string `json:"rollback"`
	Status   string `json:"status,omitempty"`
	Execute  string `json:"execute,omitempty"` // empty if nothing is executed before prepare
	// InDoubt lists the prepared branches for the coordinator's sweep. If it is empty, the service is
	// not swept. It is omitted from the registration while the coordinator is too old to support it.
	InDoubt string `json:"in_doubt,omitempty"`
}

// ActionEndpoints are the URLs of an action, and the rules for interpreting its responses.
type ActionEndpoints struct {
	Do   string `json:"do"`
	Undo string `json:"undo,omitempty"` // empty if the action cannot be undone; it then runs after the commit
	// Validate is called before the commit to check the payload of an action that will run after it. It
	// is omitted from the registration while the coordinator is too old to support it.
	Validate string `json:"validate,omitempty"`
	// Tombstone declares that an undo which arrives first makes the action refuse permanently, and
	// that the undo does not depend on the result that it is sent.
	Tombstone bool  `json:"tombstone,omitempty"`
	Refused   []int `json:"refused,omitempty"` // HTTP statuses from 400 to 499 that mean a refusal, besides 422

	// The next four adapt the coordinator to an API that is not built on this package. They change
	// what counts as success, so a coordinator that is too old for them rejects the registration.
	Done    []int `json:"done,omitempty"`     // statuses of do that mean success, replacing the default (2xx except 202)
	Undone  []int `json:"undone,omitempty"`   // further statuses that end an undo, such as that of "already refunded"
	Retry   []int `json:"retry,omitempty"`    // statuses that are never a refusal, even 422
	AnyBody bool  `json:"any_body,omitempty"` // a success counts even if its body is an HTML page or a JSON error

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
	if p.executor == nil {
		r.HTTP.Execute = ""
	}
	if p.preparer == (onlyActions{}) {
		r.HTTP, r.Capabilities = Endpoints{}, nil
	}
	if p.prepared != nil {
		r.bound = p.prepared.boundTo
	}
	return r
}

// RegistrationFor returns the registration of a resource that NewHandler serves under baseURL. It
// declares every capability of the participant contract, and the caller may modify it. If the resource
// has the method Identity() string, that identity is registered. If it has the method
// Cluster(ctx) (string, error), it is registered only with the cluster that the method returns, if any.
func RegistrationFor(resource Resource, baseURL string) Registration {
	base := strings.TrimRight(baseURL, "/")
	r := Registration{Identity: identityOf(resource)}
	if _, only := resource.(actionsOnly); !only {
		r.HTTP = Endpoints{
			Prepare: base + "/prepare", Commit: base + "/commit",
			Rollback: base + "/rollback", Status: base + "/status", InDoubt: base + "/in-doubt",
		}
		r.Capabilities = []string{"one_phase", "read_only", "list_in_doubt", "tombstone"}
	}
	if _, ok := resource.(executing); ok {
		r.HTTP.Execute = base + "/execute"
	}
	if bound, ok := resource.(interface {
		Cluster(ctx context.Context) (string, error)
	}); ok {
		r.bound = bound.Cluster
	}
	if actions := ActionsOf(resource); actions != nil {
		r.Actions = make(map[string]ActionEndpoints)
		for name, info := range actions.Actions() { // in any order: the result is a map
			prefix := base + "/actions/" + name
			endpoints := ActionEndpoints{Do: prefix + "/do"}
			if info.Undo {
				endpoints.Undo, endpoints.Tombstone = prefix+"/undo", true
			}
			if info.Validate {
				endpoints.Validate = prefix + "/validate"
			}
			r.Actions[name] = endpoints
		}
	}
	return r
}

// validates reports whether any action has a validation URL.
func (r *Registration) validates() bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(r.Actions)), func(a ActionEndpoints) bool { return a.Validate != "" })
}

// dropValidation removes the validation URLs, without modifying the caller's map.
func (r *Registration) dropValidation() {
	r.Actions = maps.Clone(r.Actions)
	for name, a := range r.Actions { // in any order: the result is a map
		a.Validate = ""
		r.Actions[name] = a
	}
}

const (
	registerAttemptTimeout    = 5 * time.Second
	registerInitialBackoff    = 100 * time.Millisecond
	registerMaxBackoff        = 5 * time.Second
	maxServiceBytes           = 1 << 20
	registrationCheckInterval = 30 * time.Second
)

// Register registers this participant with the coordinator; see the function Register.
func (p *Participant) Register(ctx context.Context, coordinatorURL, baseURL string) error {
	return Register(ctx, nil, coordinatorURL, p.cfg.Service, p.Registration(baseURL))
}

// Register sends a registration to the coordinator at coordinatorURL (for example
// http://127.0.0.1:7070). It retries until the registration is accepted or ctx ends, so a service and
// its coordinator may start in any order. A definite rejection (a 4xx other than 408, 425 and 429) is
// returned immediately. Registering is idempotent.
//
// coordinatorURL may be a comma-separated list of nodes of one cluster. If it is empty, it is taken from
// the environment, as described in package discovery. Credentials come from the environment; use
// RegisterAt to supply others. A nil client means one that does not follow redirects.
//
// If the service is being removed, the coordinator adopts the new endpoints so that its open
// transactions can end, and Register registers it again after the removal. So start serving before you
// register. If nothing is listening at the endpoints yet, the removal might never finish, so Register
// returns without waiting, and the service is not registered after the removal.
//
// A coordinator that is too old for validation gets the registration without it, and a warning is
// logged. KeepRegistered adds it once the cluster is upgraded.
//
// The error wraps ErrIdentity if the name is registered with another identity, and ErrCluster if the
// database belongs to another coordinator cluster.
func Register(ctx context.Context, client *http.Client, coordinatorURL, service string, r Registration) error {
	nodes, err := discovery.New(discovery.Config{Endpoints: []string{coordinatorURL}, HTTPClient: client, Static: true})
	if err != nil {
		return fmt.Errorf("register %s: %w", service, err)
	}
	defer nodes.Close()
	return RegisterAt(ctx, nodes, service, r)
}

// RegisterAt is like Register, but uses the caller's nodes. It logs what it is waiting for to their logger.
func RegisterAt(ctx context.Context, nodes *discovery.Nodes, service string, r Registration) error {
	err := r.register(ctx, nodes, service, func(err error) bool {
		return isDefinite(err) || isRejected(err, discovery.ReasonServiceDraining) && !served(ctx, r.address())
	})
	var rejected *rejectedError
	if errors.As(err, &rejected) && rejected.response.Status == http.StatusOK && ctx.Err() == nil {
		nodes.Logger().WarnContext(ctx, "assent: the service is being removed and is not being served yet: register it again after the removal", "service", service)
		return nil
	}
	return err
}

// address returns one of the service's URLs.
func (r *Registration) address() string {
	if r.HTTP.Commit == "" {
		for _, a := range r.Actions { // in any order: they are served together
			return a.Do
		}
	}
	return r.HTTP.Commit
}

// served reports whether the endpoint accepts TCP connections.
func served(ctx context.Context, endpoint string) bool {
	u, err := url.Parse(endpoint)
	if err != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), u.Scheme)))
	if err != nil {
		return false
	}
	_ = conn.Close()
	return true
}

// register retries until the registration is accepted, ctx ends or giveUp returns true.
func (r *Registration) register(ctx context.Context, nodes *discovery.Nodes, service string, giveUp func(error) bool) error {
	logged := ""
	for backoff := registerInitialBackoff; ; backoff = min(2*backoff, registerMaxBackoff) {
		err := r.registerCompatible(ctx, nodes, service, registrationState{})
		if err == nil {
			return nil
		}
		if giveUp(err) {
			return fmt.Errorf("register %s: %w", service, err)
		}
		var rejected *rejectedError
		if errors.As(err, &rejected) && rejected.text != logged {
			logged = rejected.text
			nodes.Logger().WarnContext(ctx, "assent: the service is not registered yet", "service", service, "error", logged)
		}
		timer := time.NewTimer(backoff/2 + rand.N(backoff/2))
		select {
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
			return fmt.Errorf("register %s: %w; last: %w", service, ctx.Err(), err)
		}
	}
}

// registerCompatible registers with as many of the optional fields as the coordinator accepts, dropping the
// newest first. It stops with an error rather than register what is in place already.
func (r *Registration) registerCompatible(ctx context.Context, nodes *discovery.Nodes, service string, now registrationState) error {
	reduced := *r
	err := reduced.registerOnce(ctx, nodes, service)
	tooNew := func() bool {
		return isRejected(err, discovery.ReasonUnknownField) || isRejected(err, discovery.ReasonUpgradePending)
	}
	if tooNew() && reduced.validates() && (!now.registered || !now.identified || now.unswept) {
		reduced.dropValidation()
		err = reduced.registerOnce(ctx, nodes, service)
	}
	if tooNew() && reduced.HTTP.InDoubt != "" && (!now.registered || !now.identified) {
		reduced.HTTP.InDoubt = ""
		err = reduced.registerOnce(ctx, nodes, service)
	}
	if isRejected(err, discovery.ReasonUnknownField) && reduced.Identity != "" && !now.registered {
		reduced.Identity = ""
		err = reduced.registerOnce(ctx, nodes, service)
	}
	if err == nil && r.validates() && !reduced.validates() {
		nodes.Logger().WarnContext(ctx, "assent: the service is registered without validation, which the cluster does not support yet: "+
			"an invalid payload does not abort its transaction until all nodes are upgraded", "service", service)
	}
	return err
}

// KeepRegistered registers the service, and registers it again whenever the registration disappears
// (after a restore or by mistake) or has other endpoints or capabilities. It checks at the interval
// every; 0 means 30 s. If told is not nil, it is called after each registration.
//
// KeepRegistered returns an error when ctx ends or the failure is permanent: an invalid request,
// ErrIdentity or ErrCluster. It waits out any other obstacle, such as an unfinished removal, a full
// registry or a failing gateway, and logs it to the logger of nodes. A service that is being removed is
// left alone until it is gone, and an unreachable coordinator is tried again later. Fields that the
// coordinator was too old for are added once it accepts them.
func KeepRegistered(ctx context.Context, nodes *discovery.Nodes, service string, r Registration, every time.Duration, onRegistered func()) error {
	if every <= 0 {
		every = registrationCheckInterval
	}
	// A new cluster accepts validation URLs shortly after it starts, so check sooner at first.
	interval := every
	if r.validates() {
		interval = min(every, time.Second)
	}
	giveUp := func(err error) bool { // another cluster's registry says nothing about this service
		return errors.Is(err, ErrCluster) || isPermanent(err) && !lookUp(ctx, nodes, service, &r).mayBeAcceptedLater(err)
	}
	for now := (registrationState{}); ; now = lookUp(ctx, nodes, service, &r) {
		var err error
		switch {
		case !now.registered:
			if err = r.register(ctx, nodes, service, giveUp); err == nil && onRegistered != nil {
				onRegistered()
			}
		case !now.identified || now.unswept || now.unvalidated: // the coordinator was too old for a field, and may have been upgraded
			if err = r.registerCompatible(ctx, nodes, service, now); !giveUp(err) {
				err = nil
			}
		}
		switch {
		case err != nil && ctx.Err() == nil:
			return fmt.Errorf("%w; not retrying because the error is permanent", err)
		case err != nil:
			return err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("register %s: %w", service, ctx.Err())
		case <-time.After(interval):
			interval = min(2*interval, every)
		}
	}
}

// IsRegistered returns false if the coordinator does not know the service, or has it with other
// endpoints, capabilities or identity. It returns true if the service is being removed or the coordinator
// is unreachable, because there is nothing to do at the moment.
func IsRegistered(ctx context.Context, nodes *discovery.Nodes, service string, r Registration) bool {
	return lookUp(ctx, nodes, service, &r).registered
}

// registrationState is the state of a service's registration.
type registrationState struct {
	registered  bool // see IsRegistered
	identified  bool // its identity is registered, or it has none
	unswept     bool // it is registered without its in-doubt URL
	unvalidated bool // it is registered without a validation URL
	known       bool // it is registered in some way
	draining    bool // it is being removed
}

// mayBeAcceptedLater reports whether the rejected registration may be accepted once the service has no open
// transactions or has been removed. Its isolation, capabilities and identity cannot change before then.
func (s registrationState) mayBeAcceptedLater(err error) bool {
	var rejected *rejectedError
	return s.draining || s.known && errors.As(err, &rejected) && rejected.response.Reason == discovery.ReasonInvalidService && rejected.response.Details["field"] == ""
}

func lookUp(ctx context.Context, nodes *discovery.Nodes, service string, r *Registration) registrationState {
	ctx, cancel := context.WithTimeout(ctx, registerAttemptTimeout)
	defer cancel()
	healthy := registrationState{registered: true, identified: true}
	response, err := nodes.Do(ctx, &discovery.Request{Method: http.MethodGet, Path: "/v1/services/" + url.PathEscape(service), MaxBytes: maxServiceBytes})
	if err != nil {
		return healthy
	}
	var now struct {
		State        string
		HTTP         Endpoints
		Capabilities []string
		Identity     string
		Actions      map[string]ActionEndpoints
	}
	if json.Unmarshal(response.Body, &now) != nil {
		return healthy // a proxy's response
	}
	if response.Status == http.StatusNotFound {
		return registrationState{registered: response.Refusal().Reason != discovery.ReasonNotFound}
	}
	if response.Status != http.StatusOK {
		return healthy
	}
	if healthy.known = true; now.State == "draining" {
		healthy.draining = true
		return healthy
	}
	want := slices.Clone(r.Capabilities)
	if len(want) == 0 {
		want = []string{"tombstone"} // the coordinator's default
	}
	slices.Sort(want)
	want = slices.Compact(want)
	slices.Sort(now.Capabilities)
	unswept := now.HTTP.InDoubt == "" && r.HTTP.InDoubt != ""
	if unswept {
		now.HTTP.InDoubt = r.HTTP.InDoubt
	}
	prepares := now.HTTP == r.HTTP && (r.HTTP == (Endpoints{}) || slices.Equal(now.Capabilities, want))
	unvalidated := false
	acts := maps.EqualFunc(now.Actions, r.Actions, func(a, b ActionEndpoints) bool {
		unvalidated = unvalidated || a.Validate == "" && b.Validate != ""
		return a.Do == b.Do && a.Undo == b.Undo && a.Tombstone == b.Tombstone && (a.Validate == "" || a.Validate == b.Validate)
	})
	return registrationState{
		registered:  prepares && acts && (now.Identity == "" || r.Identity == "" || now.Identity == r.Identity),
		identified:  now.Identity != "" || r.Identity == "",
		unswept:     unswept,
		unvalidated: unvalidated,
		known:       true,
	}
}

func (r *Registration) registerOnce(ctx context.Context, nodes *discovery.Nodes, service string) error {
	own := ""
	if r.bound != nil {
		var err error
		if own, err = r.bound(ctx); err != nil {
			return err
		}
	}
	body, err := json.Marshal(r)
	if err != nil {
		return &rejectedError{text: err.Error()}
	}
	response, err := nodes.Do(ctx, &discovery.Request{
		Method: http.MethodPut, Path: "/v1/services/" + url.PathEscape(service), Body: body, Wait: registerAttemptTimeout, Cluster: own,
	})
	switch {
	case own != "" && errors.Is(err, discovery.ErrOtherCluster): // that cluster could not finish any branch that it began here
		return &rejectedError{is: ErrCluster, text: fmt.Sprintf("the database belongs to coordinator %s, but %s leads to %s "+
			"(specify the nodes of the former; if it is permanently gone, bind the database to the latter: assent agent rebind)", own, nodes, nodes.Cluster())}
	case err != nil:
		return err
	case response.Status >= 200 && response.Status <= 299:
		return checkNotDraining(response)
	}
	rejected := response.Refusal()
	e := &rejectedError{response: *rejected, text: rejected.Error()}
	if rejected.Reason == discovery.ReasonIdentityMismatch {
		e.is = ErrIdentity
	}
	return e
}

// checkNotDraining turns a successful response into an error if the service is being removed. The coordinator
// has adopted the new endpoints, but the service will soon be gone.
func checkNotDraining(response *discovery.Answer) error {
	var now struct {
		State string
		Open  int `json:"open_transactions"`
	}
	if json.Unmarshal(response.Body, &now) == nil && now.State == "draining" {
		return &rejectedError{
			response: discovery.RefusedError{Status: http.StatusOK, Reason: discovery.ReasonServiceDraining},
			text:     fmt.Sprintf("the service is being removed and is waiting for %d open transactions; it will be registered again after the removal", now.Open),
		}
	}
	return nil
}

// rejectedError is a registration that was not accepted.
type rejectedError struct {
	response discovery.RefusedError // its Status is 0 if no request was sent
	text     string
	is       error // the sentinel for errors.Is; may be nil
}

func (e *rejectedError) Error() string { return e.text }
func (e *rejectedError) Unwrap() error { return e.is }

func isRejected(err error, reason string) bool {
	var rejected *rejectedError
	return errors.As(err, &rejected) && rejected.response.Reason == reason
}

// isPermanent reports whether an error is permanent, whatever changes at the coordinator or in the network.
func isPermanent(err error) bool {
	var rejected *rejectedError
	if !errors.As(err, &rejected) {
		return errors.Is(err, discovery.ErrClosed)
	}
	switch rejected.response.Status {
	case 0:
		return true
	case http.StatusBadRequest, http.StatusRequestEntityTooLarge:
		return rejected.response.Reason != "" && rejected.response.Reason != discovery.ReasonUnknownField // otherwise it comes from a proxy or an older version
	}
	return rejected.is != nil
}

// isDefinite reports whether a retry would get the same error.
func isDefinite(err error) bool {
	var rejected *rejectedError
	if !errors.As(err, &rejected) {
		return errors.Is(err, discovery.ErrClosed)
	}
	response := &rejected.response
	return response.Status == 0 ||
		response.Status >= 400 && response.Status <= 499 && response.Reason != discovery.ReasonServiceDraining && !response.Temporary()
}
