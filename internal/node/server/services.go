package server

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/durationpb"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/node/auth/access"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

type serviceCoordinator interface {
	PutService(ctx context.Context, s wire.ServiceSpec) (wire.Service, error)
	Service(ctx context.Context, name string) (wire.Service, error)
	Services(ctx context.Context) ([]wire.Service, error)
	DeleteService(ctx context.Context, name string) (wire.Service, error)
	AcceptBroker(ctx context.Context, q wire.BrokerChange) (wire.Service, error)
	Wake(ctx context.Context, service string) (wire.WakeResult, error)
}

var serviceMethods = []method{
	{
		name: "PutService", rule: needs(access.Register), verb: http.MethodPut, pattern: "/v1/services/{name}",
		serve: bind(requiredBody, putServiceBody, (*Server).putService, serviceJSON, serviceProto),
	},
	{
		name: "GetService", rule: needs(access.Register | access.Read), verb: http.MethodGet, pattern: "/v1/services/{name}",
		serve: bind(noBody, noFields[*assentv1.GetServiceRequest], (*Server).getService, serviceJSON, serviceProto),
	},
	{
		name: "ListServices", rule: needs(access.Read), verb: http.MethodGet, pattern: "/v1/services",
		query: []string{"page_token", "resource"},
		serve: bind(serviceQueryOfURL, serviceQueryOfMessage, (*Server).listServices, servicesJSON, servicesProto),
	},
	{
		name: "DeleteService", rule: needs(access.Register), verb: http.MethodDelete, pattern: "/v1/services/{name}",
		serve: bind(noBody, noFields[*assentv1.DeleteServiceRequest], (*Server).deleteService, serviceJSON, serviceProto),
	},
	{
		name: "WakeService", rule: needs(access.Register | access.Operate), verb: http.MethodPost, pattern: "/v1/services/{name}:wake",
		serve: bind(noBody, noFields[*assentv1.WakeServiceRequest], (*Server).wakeService, wakeResultJSON, wakeResultProto),
	},
	{
		name: "AcceptBroker", rule: needs(access.Operate), verb: http.MethodPost, pattern: "/v1/services/{name}:accept-broker",
		serve: bind(requiredBody, acceptBrokerBody, (*Server).acceptBroker, serviceJSON, serviceProto),
	},
}

func putServiceBody(m *assentv1.PutServiceRequest) (*rest.PutServiceBody, error) {
	h, l := m.GetHttp(), m.GetLimits()
	if err := cmp.Or(noUnknown(h, "http"), noUnknown(l, "limits")); err != nil {
		return nil, err
	}
	b := &rest.PutServiceBody{
		HTTP: rest.HTTPEndpoints{
			Prepare:  h.GetPrepare(),
			Commit:   h.GetCommit(),
			Rollback: h.GetRollback(),
			Status:   h.GetStatus(),
			Execute:  h.GetExecute(),
			InDoubt:  h.GetInDoubt(),
			Vote:     h.GetVote(),
			Batch:    h.GetBatch(),
		},
		Resources: m.GetResources(), RequireKeys: m.GetRequireKeys(), LockPartitions: m.GetLockPartitions(), Identity: m.GetIdentity(),
		Instance: m.GetInstance(), Exclusive: m.GetExclusive(), Broker: m.GetBroker(), LockPartitionDepth: m.GetLockPartitionDepth(),
		Zone: m.GetZone(), OwnWatermark: m.GetOwnWatermark(), JointCommits: m.GetJointCommits(), JointXA: m.GetJointXa(),
	}
	var err error
	if b.Actions, err = actionsBody(m.GetActions()); err != nil {
		return nil, err
	}
	if b.Operations, err = declarationsBody(m.GetOperations()); err != nil {
		return nil, err
	}
	if b.Isolation, err = isolations.read(m.GetIsolation(), "isolation"); err != nil {
		return nil, err
	}
	for i, c := range m.GetCapabilities() {
		name, err := capabilities.read(c, fmt.Sprintf("capabilities[%d]", i))
		if err != nil {
			return nil, err
		}
		b.Capabilities = append(b.Capabilities, name)
	}
	if n := l.GetMaxInFlight(); n != 0 {
		b.Limits.MaxInFlight = &n
	}
	if l != nil {
		b.Limits.CallsPerSecond = l.CallsPerSecond
	}
	if b.Limits.PrepareTimeout, err = duration(l.GetPrepareTimeout(), "limits.prepare_timeout"); err != nil {
		return nil, err
	}
	b.Limits.FinishTimeout, err = duration(l.GetFinishTimeout(), "limits.finish_timeout")
	return b, err
}

func (s *Server) putService(ctx context.Context, p params, b *rest.PutServiceBody) (wire.Service, error) {
	spec, err := serviceSpec(p.service, b)
	if err != nil {
		return wire.Service{}, err
	}
	v, err := s.coordinator.PutService(ctx, spec)
	v.Warnings = spec.LikelyMistakes() // v may have the URLs of another instance
	if err == nil {
		s.warnOfUndescribedActions(&spec)
	}
	return v, err
}

// serviceSpec validates a registration and converts it to the coordinator's type.
func serviceSpec(name string, b *rest.PutServiceBody) (wire.ServiceSpec, error) {
	l := &b.Limits
	s := wire.ServiceSpec{
		Name: name, PrepareURL: b.HTTP.Prepare, CommitURL: b.HTTP.Commit,
		RollbackURL: b.HTTP.Rollback, StatusURL: b.HTTP.Status, ExecuteURL: b.HTTP.Execute,
		Resources: b.Resources, Capabilities: b.Capabilities, Isolation: b.Isolation,
		RequireKeys: b.RequireKeys, LockPartitions: b.LockPartitions, LockPartitionDepth: b.LockPartitionDepth, Identity: b.Identity,
		PrepareTimeout: l.PrepareTimeout.Duration, FinishTimeout: l.FinishTimeout.Duration,
		Actions: actionSpecs(b.Actions), InDoubtURL: b.HTTP.InDoubt,
		Instance: b.Instance, Exclusive: b.Exclusive, Broker: b.Broker, VoteURL: b.HTTP.Vote, BatchURL: b.HTTP.Batch,
		Zone: strings.TrimSpace(b.Zone), OwnWatermark: b.OwnWatermark, JointCommits: b.JointCommits, JointXA: b.JointXA,
		CallsPerSecond: l.CallsPerSecond,
	}
	if err := addDeclarations(&s, b); err != nil {
		return s, err
	}
	if l.MaxInFlight != nil {
		s.MaxInFlight = int(*l.MaxInFlight)
	}
	if err := s.Check(); err != nil {
		return s, err
	}
	// In a ServiceSpec, 0 means the default. A client that sends an explicit 0 means something else, so
	// reject it.
	if l.MaxInFlight != nil {
		if err := wire.CheckMaxInFlight(s.MaxInFlight); err != nil {
			return s, err
		}
	}
	for _, a := range s.Actions {
		if _, err := within(b.Actions[a.Name].Timeout, "actions."+a.Name+".timeout", wire.MinTimeout, wire.MaxTimeout); err != nil {
			return s, err
		}
	}
	if _, err := within(l.PrepareTimeout, "limits.prepare_timeout", wire.MinTimeout, wire.MaxTimeout); err != nil {
		return s, err
	}
	_, err := within(l.FinishTimeout, "limits.finish_timeout", wire.MinTimeout, wire.MaxTimeout)
	return s, err
}

// PutService authorizes credentials as well as the service, because naming a credential in a registration
// makes the coordinator call the provider with it.
func (g *guard) PutService(ctx context.Context, spec wire.ServiceSpec) (wire.Service, error) {
	c, err := g.allow(ctx, "PutService", spec.Name)
	if err != nil {
		return wire.Service{}, err
	}
	for _, a := range spec.Actions {
		// The error omits the value,
		// which may be the secret itself.
		if a.Credential != "" && !c.Covers(access.Credential, a.Credential) {
			return wire.Service{}, g.outOfScope(c, access.Credential, "field", "actions."+a.Name+".credential")
		}
	}
	s, err := g.next.PutService(c.own(ctx), spec)
	g.audit.action(c, spec.Name, "", err)
	return c.redactedService(s), err
}

func (s *Server) getService(ctx context.Context, p params, _ none) (wire.Service, error) {
	return s.coordinator.Service(ctx, p.service)
}

func (g *guard) Service(ctx context.Context, name string) (wire.Service, error) {
	c, err := g.allow(ctx, "GetService", name)
	if err != nil {
		return wire.Service{}, err
	}
	s, err := g.next.Service(c.own(ctx), name)
	s.Warnings = s.LikelyMistakes() // now, because different URLs can be equal once they are masked
	return c.redactedService(s), err
}

func pageTokenOfURL(r *request) (string, error) { return r.query.Get("page_token"), nil }

// serviceQuery selects services. An empty field selects all.
type serviceQuery struct{ pageToken, resource string }

func serviceQueryOfURL(r *request) (serviceQuery, error) {
	return serviceQuery{r.query.Get("page_token"), r.query.Get("resource")}, nil
}

func serviceQueryOfMessage(m *assentv1.ListServicesRequest) (serviceQuery, error) {
	return serviceQuery{m.GetPageToken(), m.GetResource()}, nil
}

// listServices returns the services that offer the resource, and whose names sort after the page token.
func (s *Server) listServices(ctx context.Context, _ params, q serviceQuery) ([]wire.Service, error) {
	list, err := s.coordinator.Services(ctx) // a copy, sorted by name
	return slices.DeleteFunc(list, func(v wire.Service) bool {
		return v.Name <= q.pageToken || q.resource != "" && !slices.Contains(v.Resources, q.resource)
	}), err
}

func (g *guard) Services(ctx context.Context) ([]wire.Service, error) {
	c, err := g.allow(ctx, "ListServices")
	if err != nil {
		return nil, err
	}
	list, err := g.next.Services(c.own(ctx))
	return each(list, c.redactedService), err
}

func (s *Server) deleteService(ctx context.Context, p params, _ none) (wire.Service, error) {
	return s.coordinator.DeleteService(ctx, p.service)
}

func (g *guard) DeleteService(ctx context.Context, name string) (wire.Service, error) {
	c, err := g.allow(ctx, "DeleteService", name)
	if err != nil {
		return wire.Service{}, err
	}
	s, err := g.next.DeleteService(c.own(ctx), name)
	g.audit.action(c, name, "", err)
	return c.redactedService(s), err
}

func acceptBrokerBody(m *assentv1.AcceptBrokerRequest) (*rest.AcceptBrokerBody, error) {
	return &rest.AcceptBrokerBody{Broker: m.GetBroker(), Reason: m.GetReason()}, nil
}

func (s *Server) acceptBroker(ctx context.Context, p params, b *rest.AcceptBrokerBody) (wire.Service, error) {
	q := wire.BrokerChange{Service: p.service, Broker: strings.TrimSpace(b.Broker), Reason: b.Reason}
	if err := cmp.Or(wire.CheckBroker(q.Broker), s.limits.checkReason(q.Reason)); err != nil {
		return wire.Service{}, err
	}
	return s.coordinator.AcceptBroker(ctx, q)
}

func (g *guard) AcceptBroker(ctx context.Context, q wire.BrokerChange) (wire.Service, error) {
	c, err := g.allow(ctx, "AcceptBroker", q.Service)
	if err != nil {
		return wire.Service{}, err
	}
	s, err := g.next.AcceptBroker(c.all(ctx), q)
	g.audit.action(c, q.Service, q.Reason, err)
	return c.redactedService(s), err
}

func (s *Server) wakeService(ctx context.Context, p params, _ none) (wire.WakeResult, error) {
	return s.coordinator.Wake(ctx, p.service)
}

func (g *guard) Wake(ctx context.Context, service string) (wire.WakeResult, error) {
	c, err := g.allow(ctx, "WakeService", service)
	if err != nil {
		return wire.WakeResult{}, err
	}
	w, err := g.next.Wake(c.all(ctx), service)
	g.audit.action(c, service, "", err)
	w.Service, w.Error = c.redactedService(w.Service), c.redactedText(service, w.Error)
	return w, err
}

func wakeResultJSON(w *wire.WakeResult) *rest.WakeResult {
	return &rest.WakeResult{Service: *serviceJSON(&w.Service), Asked: uint32(w.Called), Answered: uint32(w.Responded), Error: w.Error}
}

func wakeResultProto(w *wire.WakeResult) *assentv1.WakeServiceResponse {
	return &assentv1.WakeServiceResponse{
		Service: serviceProto(&w.Service), Asked: uint32(w.Called), Answered: uint32(w.Responded), Error: utf8Only(w.Error),
	}
}

func servicesJSON(list *[]wire.Service) *rest.ServiceList {
	out := &rest.ServiceList{Services: make([]rest.Service, len(*list))}
	for i, s := range *list {
		out.Services[i] = *serviceJSON(&s)
	}
	return out
}

func servicesProto(list *[]wire.Service) *assentv1.ListServicesResponse {
	out := &assentv1.ListServicesResponse{}
	for _, s := range *list {
		out.Services = append(out.Services, serviceProto(&s))
	}
	return out
}

func serviceJSON(s *wire.Service) *rest.Service {
	inFlight := uint32(s.MaxInFlight)
	return &rest.Service{
		Name: s.Name,
		HTTP: rest.HTTPEndpoints{
			Prepare:  s.PrepareURL,
			Commit:   s.CommitURL,
			Rollback: s.RollbackURL,
			Status:   s.StatusURL,
			Execute:  s.ExecuteURL,
			InDoubt:  s.InDoubtURL,
			Vote:     s.VoteURL,
			Batch:    s.BatchURL,
		},
		Resources: s.Resources, Capabilities: s.Capabilities, Isolation: s.Isolation, RequireKeys: s.RequireKeys,
		Limits: rest.ServiceLimits{
			MaxInFlight:    &inFlight,
			PrepareTimeout: rest.DurationOf(s.PrepareTimeout),
			FinishTimeout:  rest.DurationOf(s.FinishTimeout),
			CallsPerSecond: s.CallsPerSecond,
		},
		Generation: s.Generation, State: s.State, OpenTransactions: uint32(s.OpenTransactions),
		RegisteredAt: rest.TimeOf(s.Registered), UpdatedAt: rest.TimeOf(s.Updated),
		LockPartitions: s.LockPartitions, LockPartitionDepth: s.LockPartitionDepth, Identity: s.Identity, Broker: s.Broker,
		Actions: actionsJSON(s.Actions), Instances: instancesJSON(s.Instances), Exclusive: s.Exclusive,
		Operations: declarationsJSON(s.Operations), OperationsVersion: s.OperationsVersion, OperationsPending: s.OperationsPending,
		UnchangedOperations: s.UnchangedOperations, Zone: s.Zone, OwnWatermark: s.OwnWatermark, JointCommits: s.JointCommits,
		JointXA:  s.JointXA,
		Warnings: s.Warnings,
		Health: rest.ServiceHealth{
			AnsweredAt: rest.TimeOf(s.Health.Responded), Failures: uint32(s.Health.Failures),
			FailingSince: rest.TimeOf(s.Health.FailingSince), LastError: s.Health.LastError, Cause: string(s.Health.Cause),
			InFlight: uint32(s.Health.InFlight), Waiting: uint32(s.Health.Waiting), RetryAt: rest.TimeOf(s.Health.RetryAt),
			Outbox: uint32(s.Health.Outbox), Stuck: uint32(s.Health.Stuck), QueuedMessages: uint32(s.Health.QueuedMessages),
			FailingMessages:      uint32(s.Health.FailingMessages),
			MessagesFailingSince: rest.TimeOf(s.Health.MessagesFailingSince), MessageError: s.Health.MessageError,
		},
	}
}

func serviceProto(s *wire.Service) *assentv1.Service {
	out := &assentv1.Service{
		Name: s.Name,
		Http: &assentv1.HttpEndpoints{
			Prepare:  s.PrepareURL,
			Commit:   s.CommitURL,
			Rollback: s.RollbackURL,
			Status:   s.StatusURL,
			Execute:  s.ExecuteURL,
			InDoubt:  s.InDoubtURL,
			Vote:     s.VoteURL,
			Batch:    s.BatchURL,
		},
		Resources: s.Resources, Isolation: isolations.values[s.Isolation], RequireKeys: s.RequireKeys,
		Limits: &assentv1.ServiceLimits{
			MaxInFlight: uint32(s.MaxInFlight), PrepareTimeout: durationpb.New(s.PrepareTimeout), FinishTimeout: durationpb.New(s.FinishTimeout),
			CallsPerSecond: s.CallsPerSecond,
		},
		Generation: s.Generation, State: serviceStates.values[string(s.State)], OpenTransactions: uint32(s.OpenTransactions),
		RegisteredAt: timestamp(s.Registered), UpdatedAt: timestamp(s.Updated),
		LockPartitions: s.LockPartitions, LockPartitionDepth: s.LockPartitionDepth, Identity: s.Identity, Broker: s.Broker,
		Actions: actionsProto(s.Actions), Instances: instancesProto(s.Instances), Exclusive: s.Exclusive,
		Operations: declarationsProto(s.Operations), OperationsVersion: s.OperationsVersion, OperationsPending: s.OperationsPending,
		UnchangedOperations: s.UnchangedOperations, Zone: s.Zone, OwnWatermark: s.OwnWatermark, JointCommits: s.JointCommits,
		JointXa:  s.JointXA,
		Warnings: s.Warnings,
		Health: &assentv1.ServiceHealth{
			AnsweredAt: timestamp(s.Health.Responded), Failures: uint32(s.Health.Failures), FailingSince: timestamp(s.Health.FailingSince),
			LastError: utf8Only(s.Health.LastError), Cause: string(s.Health.Cause), InFlight: uint32(s.Health.InFlight),
			Waiting: uint32(s.Health.Waiting), RetryAt: timestamp(s.Health.RetryAt),
			Outbox: uint32(s.Health.Outbox), Stuck: uint32(s.Health.Stuck), QueuedMessages: uint32(s.Health.QueuedMessages),
			FailingMessages: uint32(s.Health.FailingMessages), MessagesFailingSince: timestamp(s.Health.MessagesFailingSince),
			MessageError: utf8Only(s.Health.MessageError),
		},
	}
	if !s.Prepares() && !s.ListsOnlyCleanup() {
		out.Http = nil
	}
	for _, c := range s.Capabilities {
		out.Capabilities = append(out.Capabilities, capabilities.values[c])
	}
	return out
}
