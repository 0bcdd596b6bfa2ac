package participantsuite

import (
	"errors"
	"fmt"
	"strings"

	"github.com/assent-tx/assent/internal/conformance/contract"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/node/rm/protoschema"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// grpcAction is the part of a cases file that repeats the registration of a gRPC action.
type grpcAction struct {
	Descriptors   string   `yaml:"descriptors"` // the name of a file
	Do            string   `yaml:"do"`          // package.Service/Method
	Undo          string   `yaml:"undo"`
	UndoRequest   string   `yaml:"undo_request"`
	Refused       []any    `yaml:"refused"` // numbers or names, as are the next two
	Done          []any    `yaml:"done"`
	Undone        []any    `yaml:"undone"`
	DoneBodies    []string `yaml:"done_bodies"`
	RefusedBodies []string `yaml:"refused_bodies"`
	UndoneBodies  []string `yaml:"undone_bodies"`
	AnyBody       bool     `yaml:"any_body"`
}

func parseCodes(codes *[]uint32, list []any) error {
	for _, entry := range list {
		code, ok := protoschema.ParseCode(fmt.Sprint(entry))
		if !ok {
			return fmt.Errorf("action.grpc: %v is not a gRPC code, such as 9 or FAILED_PRECONDITION", entry)
		}
		*codes = append(*codes, code)
	}
	return nil
}

// addGRPC makes the target's action a gRPC method, if the target has such a URL. It accepts only what a coordinator would.
func (f *casesFile) addGRPC(t *contract.Target) error {
	g := &f.Action.GRPC
	switch grpc := wire.IsGRPC(t.BaseURL); {
	case !grpc && g.Do == "":
		return nil
	case !grpc:
		return errors.New("action.grpc needs a --url such as grpc://127.0.0.1:50051")
	case g.Do == "" || g.Descriptors == "":
		return errors.New("with a gRPC --url, action.grpc must have descriptors and do")
	case t.Succeed != nil || t.Action.Invalid != nil || t.Identity != "":
		return errors.New("a gRPC service has only actions: omit the top-level payloads, the payload invalid, and identity")
	}
	descriptors, err := protoschema.ReadDescriptors(g.Descriptors)
	if err != nil {
		return fmt.Errorf("action.grpc.descriptors: %w", err)
	}
	urlOf := func(method string) string {
		if method == "" {
			return ""
		}
		return strings.TrimSuffix(t.BaseURL, "/") + "/" + strings.TrimPrefix(method, "/")
	}
	a := wire.Action{
		Name: f.Action.Name, DoURL: urlOf(g.Do), UndoURL: urlOf(g.Undo), Tombstone: f.Action.Undo,
		Descriptors: descriptors, UndoRequest: g.UndoRequest,
		DoneBodies: g.DoneBodies, RefusedBodies: g.RefusedBodies, UndoneBodies: g.UndoneBodies,
	}
	if err := errors.Join(parseCodes(&a.Refused, g.Refused), parseCodes(&a.Done, g.Done), parseCodes(&a.Undone, g.Undone)); err != nil {
		return err
	}
	schema, err := protoschema.Accept(&a)
	if err != nil {
		return err
	}
	for _, payload := range []contract.Payload{t.Action.Succeed, t.Action.Refuse, t.Action.Throw, t.Action.Swallow} {
		if payload == nil {
			continue
		}
		if _, err := schema.Request(payload("m")); err != nil { // a call that is never sent would pass some cases
			return fmt.Errorf("action.payloads: %w", err)
		}
	}
	t.Action.GRPC = &rm.Action{
		DoURL: a.DoURL, UndoURL: a.UndoURL, Refused: rm.Statuses(a.Refused), Done: rm.Statuses(a.Done), Undone: rm.Statuses(a.Undone),
		DoneBodies: g.DoneBodies, RefusedBodies: g.RefusedBodies, UndoneBodies: g.UndoneBodies, AnyBody: g.AnyBody,
		Schema: func() (*protoschema.Schema, error) { return schema, nil },
	}
	return nil
}
