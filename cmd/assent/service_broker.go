package main

import (
	"context"
	"fmt"
	"io"
	"net/http"

	"github.com/assent-tx/assent/internal/node/server/rest"
)

type serviceAcceptBrokerCmd struct {
	clientFlags
	Name   string `arg:"" help:"Name of the service."`
	Broker string `arg:"" help:"The new broker, as its agent's IDENTITY_MISMATCH error names it."`
	Reason string `required:"" placeholder:"TEXT" help:"Reason to record in the audit trail."`
}

// Help is shown by --help.
func (*serviceAcceptBrokerCmd) Help() string {
	return `Stop the agents of the old broker, run this command, and start an agent for the new one. It
replaces the service's instances, and gets the messages in the outbox. The old broker may have
stored some of them already.`
}

// Run accepts the broker.
func (c *serviceAcceptBrokerCmd) Run(ctx context.Context, std *streams) error {
	response, err := c.client().do(ctx, http.MethodPost, servicePath(c.Name)+":accept-broker",
		rest.AcceptBrokerBody{Broker: c.Broker, Reason: c.Reason})
	if err != nil {
		return err
	}
	return show(&c.clientFlags, std.out, response, func(out io.Writer, s *rest.Service) {
		fmt.Fprintf(out, "%s now accepts agents of %s: start one to deliver its outbox (%d waiting)\n",
			quoteIfNeeded(s.Name), quoteIfNeeded(s.Broker), s.Health.Outbox)
	})
}
