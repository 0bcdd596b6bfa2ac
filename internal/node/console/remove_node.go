package console

import (
	"context"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

func previewRemoveNode(ctx context.Context, v *pageRequest) (view, error) {
	n, err := v.queriedNode(ctx)
	if err != nil {
		return view{}, err
	}
	title := "Remove " + n.Name
	if n.State == wire.MemberLeaving {
		return nothingToDo(title, "It is already being removed.")
	}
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
	n, err := v.queriedNode(ctx)
	if err == nil {
		_, err = v.api.RemoveMember(ctx, n.ID)
	}
	return flash{Text: n.Name + " is being removed.", More: "It stays listed until it has no replicas."}, err
}
