package server

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// This file only converts declarations. The driver validates their types and templates.

func declarationsBody(m map[string]*assentv1.Declaration) (map[string]rest.Declaration, error) {
	out := make(map[string]rest.Declaration, len(m))
	for _, name := range slices.Sorted(maps.Keys(m)) {
		at := fmt.Sprintf("operations.%.80s", name)
		locks, err := templatesBody(m[name].GetLocks(), at)
		if err := cmp.Or(noUnknown(m[name], at), err); err != nil {
			return nil, err
		}
		out[name] = rest.Declaration{Params: m[name].GetParams(), Locks: locks, Writes: m[name].GetWrites()}
	}
	return out, nil
}

// templatesBody converts lock templates. at is the path of the enclosing field, for errors.
func templatesBody(list []*assentv1.Lock, at string) (out []rest.LockTemplate, _ error) {
	for i, l := range list {
		at := fmt.Sprintf("%s.locks[%d]", at, i)
		mode, err := lockModes.read(l.GetMode(), at+".mode")
		if err := cmp.Or(noUnknown(l, at), err); err != nil {
			return nil, err
		}
		out = append(out, rest.LockTemplate{Key: l.GetKey(), Mode: mode})
	}
	return out, nil
}

// addDeclarations copies the declarations of b's operations and actions to s, which must have its actions.
func addDeclarations(s *wire.ServiceSpec, b *rest.PutServiceBody) (err error) {
	if len(b.Operations) > 0 {
		s.Operations = make(map[string]wire.Declaration, len(b.Operations))
	}
	for _, name := range slices.Sorted(maps.Keys(b.Operations)) {
		if s.Operations[name], err = declaration(b.Operations[name], fmt.Sprintf("operations.%.80s", name)); err != nil {
			return err
		}
	}
	for i := range s.Actions {
		name := s.Actions[i].Name
		d := rest.Declaration{Params: b.Actions[name].Params, Locks: b.Actions[name].Locks}
		if s.Actions[i].Declaration, err = declaration(d, fmt.Sprintf("actions.%.80s", name)); err != nil {
			return err
		}
	}
	return nil
}

func declaration(b rest.Declaration, at string) (wire.Declaration, error) {
	d := wire.Declaration{Params: b.Params, Writes: b.Writes}
	for i, l := range b.Locks {
		mode, err := parseTemplateMode(l.Mode)
		if err != nil {
			return d, reason.InField(err, fmt.Sprintf("%s.locks[%d].mode", at, i))
		}
		d.Locks = append(d.Locks, wire.DeclaredLock{Key: l.Key, Mode: mode})
	}
	return d, nil
}

func parseTemplateMode(name string) (wire.LockMode, error) {
	if name == "commute" {
		return wire.Commute, nil
	}
	if mode, err := parseLockMode(name); err == nil {
		return mode, nil
	}
	return 0, reason.NotOneOf(name, "exclusive", "shared", "update", "commute")
}

// templateModes names the modes of templates in responses. Exclusive is the default, and is omitted.
var templateModes = map[wire.LockMode]string{wire.Shared: "shared", wire.Update: "update", wire.Commute: "commute"}

func templatesJSON(list []wire.DeclaredLock) (out []rest.LockTemplate) {
	for _, l := range list {
		out = append(out, rest.LockTemplate{Key: l.Key, Mode: templateModes[l.Mode]})
	}
	return out
}

func templatesProto(list []wire.DeclaredLock) (out []*assentv1.Lock) {
	for _, l := range list {
		out = append(out, &assentv1.Lock{Key: l.Key, Mode: lockModes.values[templateModes[l.Mode]]})
	}
	return out
}

func declarationsJSON(m map[string]wire.Declaration) map[string]rest.Declaration {
	out := make(map[string]rest.Declaration, len(m))
	for name, d := range m {
		out[name] = rest.Declaration{Params: d.Params, Locks: templatesJSON(d.Locks), Writes: d.Writes}
	}
	return out
}

func declarationsProto(m map[string]wire.Declaration) map[string]*assentv1.Declaration {
	out := make(map[string]*assentv1.Declaration, len(m))
	for name, d := range m {
		out[name] = &assentv1.Declaration{Params: d.Params, Locks: templatesProto(d.Locks), Writes: d.Writes}
	}
	return out
}
