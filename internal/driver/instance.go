package driver

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"

	"github.com/assent-tx/assent/internal/shard"
	"github.com/assent-tx/assent/internal/txn"
	"github.com/assent-tx/assent/internal/wire"
)

// RenewInstance reports that a named instance is alive. It fails with NOT_FOUND if the instance must register again.
func (n *Node) RenewInstance(ctx context.Context, at wire.InstanceRef) error {
	token := shard.Token(n.tokens.Add(1))
	return asError(n.runners[0].do(ctx, token, &shard.RenewInstance{Token: token, Service: at.Service, Instance: at.Instance}, &shard.Cancel{Name: at.Service}).Err)
}

// RemoveInstance removes an instance of a service. It fails with LAST_INSTANCE if there is no other.
func (n *Node) RemoveInstance(ctx context.Context, at wire.InstanceRef) (wire.Service, error) {
	if at.Instance == wire.Nameless {
		at.Instance = ""
	}
	token := shard.Token(n.tokens.Add(1))
	rep := n.runners[0].do(ctx, token, &shard.RemoveInstance{Token: token, Service: at.Service, Instance: at.Instance}, &shard.Cancel{Name: at.Service})
	return n.serviceResult(&rep)
}

// encodeDeclarations returns the form in which the log stores declarations, or nil if there are none. Equal
// declarations have equal bytes.
func encodeDeclarations(d wire.Declarations) []byte {
	if d.IsZero() {
		return nil
	}
	stored, _ := json.Marshal(d) // strings and numbers always encode
	return stored
}

func decodeDeclarations(stored []byte) (d wire.Declarations) {
	if len(stored) > 0 {
		_ = json.Unmarshal(stored, &d) // encodeDeclarations wrote it
	}
	return d
}

// describeInstances adds a service's declarations and instances to out, without their renewals and health.
func describeInstances(out *wire.Service, v *txn.Service) {
	declared := decodeDeclarations(v.Operations)
	out.Exclusive, out.Operations, out.OperationsVersion, out.OperationsPending = v.Exclusive, declared.Operations, v.Version, !v.Settled()
	for i := range out.Actions {
		out.Actions[i].Declaration = declared.Actions[out.Actions[i].Name]
	}
	names := slices.Sorted(maps.Keys(declared.Operations))
	for _, instance := range v.Instances {
		shown := wire.Instance{Name: cmp.Or(instance.Instance, wire.Nameless), Address: instance.CommitURL, Updated: unixMs(instance.UpdatedMs), Operations: names}
		if shown.Address == "" && len(instance.Actions) > 0 {
			shown.Address = instance.Actions[0].DoURL
		}
		if shown.Outdated = !bytes.Equal(instance.Operations, v.Operations); shown.Outdated {
			shown.Operations = slices.Sorted(maps.Keys(decodeDeclarations(instance.Operations).Operations))
		}
		out.Instances = append(out.Instances, shown)
	}
}
