package server

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/reason"
	"github.com/assent-tx/assent/internal/server/rest"
	"github.com/assent-tx/assent/internal/wire"
)

type registryService struct {
	assentv1.UnimplementedRegistryServiceServer
	s *Server
}

func putService(s *Server, ctx context.Context, r *request) (any, error) {
	var b rest.PutServiceBody
	if err := r.decode(&b); err != nil {
		return nil, err
	}
	spec, err := serviceSpec(r.PathValue("name"), &b)
	if err != nil {
		return nil, err
	}
	return serviceAnswer(s.coordinator.PutService(ctx, spec))
}

func (v *registryService) PutService(ctx context.Context, r *assentv1.PutServiceRequest) (*assentv1.Service, error) {
	b, err := putServiceBody(r)
	if err != nil {
		return nil, err
	}
	spec, err := serviceSpec(r.GetName(), b)
	if err != nil {
		return nil, err
	}
	return serviceMessage(v.s.coordinator.PutService(ctx, spec))
}

func putServiceBody(m *assentv1.PutServiceRequest) (*rest.PutServiceBody, error) {
	h, l := m.GetHttp(), m.GetLimits()
	for _, part := range []struct {
		message proto.Message
		name    string
	}{{m, "the request"}, {h, "http"}, {l, "limits"}} {
		if err := noUnknown(part.message, part.name); err != nil {
			return nil, err
		}
	}
	b := &rest.PutServiceBody{
		HTTP:      rest.HTTPEndpoints{Prepare: h.GetPrepare(), Commit: h.GetCommit(), Rollback: h.GetRollback(), Status: h.GetStatus(), Execute: h.GetExecute(), InDoubt: h.GetInDoubt()},
		Resources: m.GetResources(), RequireKeys: m.GetRequireKeys(), LockPartitions: m.GetLockPartitions(), Identity: m.GetIdentity(),
	}
	var err error
	if b.Actions, err = actionsBody(m.GetActions()); err != nil {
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
	if b.Limits.PrepareTimeout, err = duration(l.GetPrepareTimeout(), "limits.prepare_timeout"); err != nil {
		return nil, err
	}
	b.Limits.FinishTimeout, err = duration(l.GetFinishTimeout(), "limits.finish_timeout")
	return b, err
}

// serviceSpec validates a registration and converts it to the coordinator's type.
func serviceSpec(name string, b *rest.PutServiceBody) (wire.ServiceSpec, error) {
	l := &b.Limits
	s := wire.ServiceSpec{
		Name: name, PrepareURL: b.HTTP.Prepare, CommitURL: b.HTTP.Commit, RollbackURL: b.HTTP.Rollback, StatusURL: b.HTTP.Status, ExecuteURL: b.HTTP.Execute,
		Resources: b.Resources, Capabilities: b.Capabilities, Isolation: b.Isolation, RequireKeys: b.RequireKeys, LockPartitions: b.LockPartitions, Identity: b.Identity,
		PrepareTimeout: l.PrepareTimeout.Duration, FinishTimeout: l.FinishTimeout.Duration, Actions: actionSpecs(b.Actions), InDoubtURL: b.HTTP.InDoubt,
	}
	if l.MaxInFlight != nil {
		s.MaxInFlight = int(*l.MaxInFlight)
	}
	if err := s.Check(); err != nil {
		return s, err
	}
	s.RepairURLs() // also done here, because a leader running an older version would not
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

func getService(s *Server, ctx context.Context, r *request) (any, error) {
	name := r.PathValue("name")
	if err := wire.CheckServiceName(name); err != nil {
		return nil, reason.InField(err, "name")
	}
	return serviceAnswer(s.coordinator.Service(ctx, name))
}

func (v *registryService) GetService(ctx context.Context, r *assentv1.GetServiceRequest) (*assentv1.Service, error) {
	if err := checkServiceNamed(r, r.GetName()); err != nil {
		return nil, err
	}
	return serviceMessage(v.s.coordinator.Service(ctx, r.GetName()))
}

func listServices(s *Server, ctx context.Context, r *request) (any, error) {
	list, err := s.coordinator.Services(ctx)
	if err != nil {
		return nil, err
	}
	return servicesJSON(servicesAfter(list, r.query.Get("page_token"))), nil
}

func (v *registryService) ListServices(ctx context.Context, r *assentv1.ListServicesRequest) (*assentv1.ListServicesResponse, error) {
	if err := noUnknown(r, "the request"); err != nil {
		return nil, err
	}
	list, err := v.s.coordinator.Services(ctx)
	if err != nil {
		return nil, err
	}
	list = servicesAfter(list, r.GetPageToken())
	out := &assentv1.ListServicesResponse{}
	for i := range list {
		out.Services = append(out.Services, serviceProto(&list[i]))
	}
	return out, nil
}

// servicesAfter returns the services that come after name. The list must be sorted by name.
func servicesAfter(list []wire.Service, name string) []wire.Service {
	at, found := slices.BinarySearchFunc(list, name, func(s wire.Service, name string) int { return cmp.Compare(s.Name, name) })
	if found {
		at++
	}
	return list[at:]
}

func servicesJSON(list []wire.Service) *rest.ServiceList {
	out := &rest.ServiceList{Services: make([]rest.Service, len(list))}
	for i := range list {
		out.Services[i] = serviceJSON(&list[i])
	}
	return out
}

func deleteService(s *Server, ctx context.Context, r *request) (any, error) {
	name := r.PathValue("name")
	if err := wire.CheckServiceName(name); err != nil {
		return nil, reason.InField(err, "name")
	}
	return serviceAnswer(s.coordinator.DeleteService(ctx, name))
}

func (v *registryService) DeleteService(ctx context.Context, r *assentv1.DeleteServiceRequest) (*assentv1.Service, error) {
	if err := checkServiceNamed(r, r.GetName()); err != nil {
		return nil, err
	}
	return serviceMessage(v.s.coordinator.DeleteService(ctx, r.GetName()))
}

func wakeService(s *Server, ctx context.Context, r *request) (any, error) {
	name := r.PathValue("name")
	if err := wire.CheckServiceName(name); err != nil {
		return nil, reason.InField(err, "name")
	}
	waking, err := s.coordinator.Wake(ctx, name)
	if err != nil {
		return nil, err
	}
	return wakingJSON(&waking), nil
}

func (v *registryService) WakeService(ctx context.Context, r *assentv1.WakeServiceRequest) (*assentv1.WakeServiceResponse, error) {
	if err := checkServiceNamed(r, r.GetName()); err != nil {
		return nil, err
	}
	w, err := v.s.coordinator.Wake(ctx, r.GetName())
	if err != nil {
		return nil, err
	}
	return &assentv1.WakeServiceResponse{Service: serviceProto(&w.Service), Asked: uint32(w.Asked), Answered: uint32(w.Answered), Error: utf8Only(w.Error)}, nil
}

func wakingJSON(w *wire.Waking) *rest.Waking {
	return &rest.Waking{Service: serviceJSON(&w.Service), Asked: uint32(w.Asked), Answered: uint32(w.Answered), Error: w.Error}
}

func checkServiceNamed(m proto.Message, name string) error {
	if err := noUnknown(m, "the request"); err != nil {
		return err
	}
	return reason.InField(wire.CheckServiceName(name), "name")
}

func serviceAnswer(v wire.Service, err error) (any, error) {
	if err != nil {
		return nil, err
	}
	answer := serviceJSON(&v)
	return &answer, nil
}

func serviceMessage(s wire.Service, err error) (*assentv1.Service, error) {
	if err != nil {
		return nil, err
	}
	return serviceProto(&s), nil
}

func serviceJSON(s *wire.Service) rest.Service {
	inFlight := uint32(s.MaxInFlight)
	return rest.Service{
		Name:      s.Name,
		HTTP:      rest.HTTPEndpoints{Prepare: s.PrepareURL, Commit: s.CommitURL, Rollback: s.RollbackURL, Status: s.StatusURL, Execute: s.ExecuteURL, InDoubt: s.InDoubtURL},
		Resources: s.Resources, Capabilities: s.Capabilities, Isolation: s.Isolation, RequireKeys: s.RequireKeys,
		Limits: rest.ServiceLimits{
			MaxInFlight:    &inFlight,
			PrepareTimeout: rest.DurationOf(s.PrepareTimeout),
			FinishTimeout:  rest.DurationOf(s.FinishTimeout),
		},
		Generation: s.Generation, State: s.State, OpenTransactions: uint32(s.OpenTransactions),
		RegisteredAt: rest.TimeOf(s.Registered), UpdatedAt: rest.TimeOf(s.Updated), LockPartitions: s.LockPartitions, Identity: s.Identity,
		Actions: actionsJSON(s.Actions),
		Health: rest.ServiceHealth{
			AnsweredAt: rest.TimeOf(s.Health.Answered), Failures: uint32(s.Health.Failures), FailingSince: rest.TimeOf(s.Health.FailingSince), LastError: s.Health.LastError,
			InFlight: uint32(s.Health.InFlight), Waiting: uint32(s.Health.Waiting), RetryAt: rest.TimeOf(s.Health.RetryAt),
			Outbox: uint32(s.Health.Outbox), Stuck: uint32(s.Health.Stuck), Cause: s.Health.Cause, QueuedMessages: uint32(s.Health.QueuedMessages),
			FailingMessages: uint32(s.Health.FailingMessages), MessagesFailingSince: rest.TimeOf(s.Health.MessagesFailingSince), MessageError: s.Health.MessageError,
		},
	}
}

func serviceProto(s *wire.Service) *assentv1.Service {
	out := &assentv1.Service{
		Name:      s.Name,
		Http:      &assentv1.HttpEndpoints{Prepare: s.PrepareURL, Commit: s.CommitURL, Rollback: s.RollbackURL, Status: s.StatusURL, Execute: s.ExecuteURL, InDoubt: s.InDoubtURL},
		Resources: s.Resources, Isolation: isolations.values[s.Isolation], RequireKeys: s.RequireKeys,
		Limits: &assentv1.ServiceLimits{
			MaxInFlight: uint32(s.MaxInFlight), PrepareTimeout: durationpb.New(s.PrepareTimeout), FinishTimeout: durationpb.New(s.FinishTimeout),
		},
		Generation: s.Generation, State: serviceStates.values[s.State], OpenTransactions: uint32(s.OpenTransactions),
		RegisteredAt: timestamp(s.Registered), UpdatedAt: timestamp(s.Updated), LockPartitions: s.LockPartitions, Identity: s.Identity,
		Actions: actionsProto(s.Actions),
		Health: &assentv1.ServiceHealth{
			AnsweredAt: timestamp(s.Health.Answered), Failures: uint32(s.Health.Failures), FailingSince: timestamp(s.Health.FailingSince),
			LastError: utf8Only(s.Health.LastError), InFlight: uint32(s.Health.InFlight), Waiting: uint32(s.Health.Waiting), RetryAt: timestamp(s.Health.RetryAt),
			Outbox: uint32(s.Health.Outbox), Stuck: uint32(s.Health.Stuck), Cause: s.Health.Cause, QueuedMessages: uint32(s.Health.QueuedMessages),
			FailingMessages: uint32(s.Health.FailingMessages), MessagesFailingSince: timestamp(s.Health.MessagesFailingSince), MessageError: utf8Only(s.Health.MessageError),
		},
	}
	if !s.Prepares() {
		out.Http = nil
	}
	for _, c := range s.Capabilities {
		out.Capabilities = append(out.Capabilities, capabilities.values[c])
	}
	return out
}
