package server

import (
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

// restEnum maps between a proto enum and its REST names. A REST name is the value's name in lower case,
// without the prefix. The zero value has the empty name.
type restEnum[E ~int32] struct {
	name   string
	values map[string]E
	names  map[E]string
}

func newRESTEnum[E ~int32](name string, protoNames map[int32]string) restEnum[E] {
	prefix, ok := strings.CutSuffix(protoNames[0], "UNSPECIFIED")
	if !ok {
		panic("the zero value of enum " + name + " is " + protoNames[0])
	}
	e := restEnum[E]{name: name, values: map[string]E{"": 0}, names: map[E]string{0: ""}}
	for value, full := range protoNames {
		if value != 0 {
			rest := strings.ToLower(strings.TrimPrefix(full, prefix))
			e.values[rest], e.names[E(value)] = E(value), rest
		}
	}
	return e
}

var (
	waitModes         = newRESTEnum[assentv1.WaitMode]("WaitMode", assentv1.WaitMode_name)
	lockModes         = newRESTEnum[assentv1.LockMode]("LockMode", assentv1.LockMode_name)
	transactionStates = newRESTEnum[assentv1.TransactionState]("TransactionState", assentv1.TransactionState_name)
	branchStates      = newRESTEnum[assentv1.BranchState]("BranchState", assentv1.BranchState_name)
	votes             = newRESTEnum[assentv1.Vote]("Vote", assentv1.Vote_name)
	outcomes          = newRESTEnum[assentv1.Outcome]("Outcome", assentv1.Outcome_name)
	capabilities      = newRESTEnum[assentv1.Capability]("Capability", assentv1.Capability_name)
	isolations        = newRESTEnum[assentv1.Isolation]("Isolation", assentv1.Isolation_name)
	whens             = newRESTEnum[assentv1.When]("When", assentv1.When_name)
	afterCommits      = newRESTEnum[assentv1.AfterCommit]("AfterCommit", assentv1.AfterCommit_name)
	serviceStates     = newRESTEnum[assentv1.ServiceState]("ServiceState", assentv1.ServiceState_name)
	historyStates     = newRESTEnum[assentv1.HistoryState]("HistoryState", assentv1.HistoryState_name)
	keyStates         = newRESTEnum[assentv1.KeyState]("KeyState", assentv1.KeyState_name)
	nodeStates        = newRESTEnum[assentv1.NodeState]("NodeState", assentv1.NodeState_name)
)

// read returns the REST name of a value that a client sent, or an error if the value is unknown.
func (e *restEnum[E]) read(v E, field string) (string, error) {
	name, ok := e.names[v]
	if !ok {
		return "", reason.InField(reason.New(reason.InvalidField, "use a value of "+e.name+" from the proto file",
			"%d is not a %s", v, e.name), field)
	}
	return name, nil
}

// noUnknown rejects fields from a newer version of the API, as REST does. Silently dropping one could change
// the meaning of the request.
func noUnknown(m proto.Message, name string) error {
	if len(m.ProtoReflect().GetUnknown()) == 0 {
		return nil
	}
	return reason.New(reason.UnknownField, "use the proto file for this server's version, available through reflection",
		"%s has a field that this server does not know", name)
}

func duration(d *durationpb.Duration, field string) (rest.Duration, error) {
	if d == nil {
		return rest.Duration{}, nil
	}
	if err := d.CheckValid(); err != nil {
		return rest.Duration{}, reason.InField(reason.New(reason.InvalidDuration, "see google/protobuf/duration.proto", "%v", err), field)
	}
	return rest.DurationOf(d.AsDuration()), nil
}

func timestamp(t time.Time) *timestamppb.Timestamp {
	if t.IsZero() {
		return nil
	}
	return timestamppb.New(t)
}

// utf8Only replaces invalid UTF-8. gRPC fails to send such a string, and text from a participant must not
// make a response fail.
func utf8Only(s string) string { return strings.ToValidUTF8(s, "\uFFFD") }
