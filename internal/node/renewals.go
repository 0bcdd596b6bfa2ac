package node

import (
	"context"
	"time"
)

// instanceRenewed implements queue.Config.Renewed. Only the leader of shard 0 sees renewals.
func (m *Node) instanceRenewed(ctx context.Context, service, instance string) (time.Time, error) {
	list, err := m.ServicesAt(ctx, service)
	for i := range list {
		for _, in := range list[i].Instances {
			if in.Name == instance {
				return in.Renewed, err
			}
		}
	}
	return time.Time{}, err
}
