package main

import (
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/assent-tx/assent/internal/node/rm/protoschema"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// addDescriptors gives each gRPC action the part of --descriptors that it needs. With a copy of the whole set in every
// action, the request could be too large.
func (f *actionFlags) addDescriptors(actions map[string]rest.Action) error {
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(actions)), func(name string) bool { return !wire.IsGRPC(actions[name].Do) })
	switch {
	case len(names) == 0 && f.Descriptors == "":
		return nil
	case len(names) == 0:
		return errors.New("--descriptors needs an --action with a URL such as grpc://host:port/package.Service/Method")
	case f.Descriptors == "":
		return fmt.Errorf("the gRPC action %q needs --descriptors FILE: %s", names[0], wire.DescriptorsHint)
	}
	set, err := protoschema.ReadDescriptors(f.Descriptors)
	if err != nil {
		return fmt.Errorf("--descriptors: %w", err)
	}
	for _, name := range names {
		a := actions[name]
		spec := wire.Action{Name: name, DoURL: a.Do, UndoURL: a.Undo, Descriptors: set, UndoRequest: string(a.UndoRequest)}
		if _, err := protoschema.Accept(&spec); err != nil {
			return err
		}
		a.Descriptors = spec.Descriptors
		actions[name] = a
	}
	return nil
}

func setUndoRequest(a *rest.Action, text string) error {
	a.UndoRequest = jsontext.Value(text)
	if !a.UndoRequest.IsValid() || a.UndoRequest.Kind() != '{' {
		return errors.New(`expected a JSON object, quoted for the shell, such as '{"id":"{result.id}"}'`)
	}
	return nil
}
