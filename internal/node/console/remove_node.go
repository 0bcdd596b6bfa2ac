package console

import (
	"context"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// nodeToRemove is like queriedNode, but ends the form if the removal has already begun.
func (v *pageRequest) nodeToRemove(ctx context.Context) (nodeLoad, error) {
	n, err := v.queriedNode(ctx)
	if n.Leaving {
		err = &staleFormError{done: true, text: n.Name + " is already being removed."}
	}
	return n, err
}

func previewRemoveNode(ctx context.Context, v *pageRequest) (view, error) {
	n, err := v.nodeToRemove(ctx)
	if err != nil {
		return view{}, err
	}
	title := "Remove " + n.Name
	f := &form{
		Lead: "This removes the node permanently. You can cancel the removal only until it completes. " +
			"Do not start a node on its data directory again.",
		Button: title, Final: true,
	}
	if n.State == wire.MemberUp {
		f.First = "Keep it running until it has left the list of nodes."
	}
	if n.afterRemoval.Weakens {
		f.Warning = n.afterRemoval.Text
	} else {
		f.Lead += " " + n.afterRemoval.Text
	}
	f.add(countedEffect(n.replicas, "replica leaves", "replicas leave", "the node. A shard gets a replacement only if it has a spare node."))
	f.add(effect{N: 1, Text: "node leaves the cluster."})
	return view{Title: title, Data: f}, nil
}

func removeNode(ctx context.Context, v *pageRequest) (flash, error) {
	n, err := v.nodeToRemove(ctx)
	if err == nil {
		_, err = v.api.RemoveMember(ctx, n.ID)
	}
	return flash{Text: n.Name + " is being removed.", More: "It stays listed until it has no replicas."}, err
}

// leavingNode is like queriedNode, but ends the form unless the node is being removed.
func (v *pageRequest) leavingNode(ctx context.Context) (nodeLoad, error) {
	n, err := v.queriedNode(ctx)
	if err == nil && !n.Leaving {
		err = &staleFormError{done: true, text: n.Name + " is not being removed."}
	}
	return n, err
}

func previewCancelRemoval(ctx context.Context, v *pageRequest) (view, error) {
	n, err := v.leavingNode(ctx)
	f := &form{Lead: "The node takes its share of the work again.", Button: "Keep " + n.Name}
	f.add(effect{N: 1, Text: "node stays in the cluster. Replicas that have already left it may move back."})
	if n.Draining {
		f.Lead += " Its drain ends too."
	}
	return view{Title: "Cancel the removal of " + n.Name, Data: f}, err
}

func cancelRemoval(ctx context.Context, v *pageRequest) (flash, error) {
	n, err := v.leavingNode(ctx)
	if err == nil {
		_, err = v.api.DrainMember(ctx, n.ID, false)
	}
	return flash{Text: "The removal is canceled.", More: n.Name + " stays in the cluster."}, err
}
