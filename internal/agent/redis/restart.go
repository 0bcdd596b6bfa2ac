package redis

import (
	"context"

	goredis "github.com/redis/go-redis/v9"

	"github.com/assent-tx/assent/internal/agent"
)

var _ agent.RestartChecker = (*database)(nil)

// CheckRestart implements agent.RestartChecker. Like every new connection, this one checks the server's settings.
func (d *database) CheckRestart(ctx context.Context) error {
	options := d.options
	fresh := &database{service: d.service, prefix: d.prefix, client: goredis.NewClient(&options)}
	defer fresh.client.Close()
	if err := fresh.checkRights(ctx); err != nil {
		return d.openError(err, options.TLSConfig != nil)
	}
	return nil
}
