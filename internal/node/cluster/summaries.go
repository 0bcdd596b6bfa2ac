package cluster

import (
	"context"
	"errors"

	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

var failingInstancesCall = driverCall("failing-instances",
	func(d *driver.Driver, _ context.Context, _ struct{}) (wire.FailingInstances, error) {
		return d.FailingInstances()
	})

// ServiceSummaries implements findings.Summarizer.
func (c *Cluster) ServiceSummaries(ctx context.Context) ([]wire.Service, error) {
	r := c.running.Load()
	if r == nil {
		return nil, notStarted()
	}
	failing, err := failingInstancesCall.at(ctx, c, 0, struct{}{})
	var rejection *reason.Error
	switch {
	case errors.As(err, &rejection) && rejection.Code == reason.UpgradePending:
		return c.Services(ctx)
	case err != nil:
		return nil, err
	}
	return r.driver.ServiceSummaries(ctx, c.Lists, failing)
}
