package main

import (
	"context"
	"fmt"
	"io"
	"net/http"

	"github.com/assent-tx/assent/internal/node/server/rest"
)

type serviceWakeCmd struct {
	clientFlags
	Name string `arg:"" help:"Name of the service."`
}

// Help is shown by --help.
func (*serviceWakeCmd) Help() string {
	return `Calls to an unresponsive service are retried after a backoff of up to 10 s, or longer if many
are waiting. This command retries some of them now, and the rest as the service responds. A
service with no pending calls is probed at its status URL.`
}

// Run makes the coordinator retry its pending calls to the service now.
func (c *serviceWakeCmd) Run(ctx context.Context, std *streams) error {
	response, err := c.client().do(ctx, http.MethodPost, servicePath(c.Name)+":wake", nil)
	if err != nil {
		return err
	}
	return show(&c.clientFlags, std.out, response, func(out io.Writer, w *rest.WakeResult) {
		switch {
		case w.Asked == 0 && w.Service.Health.Outbox > 0:
			fmt.Fprintf(out, "sending %s the messages that are due in its outbox; to see what is left: "+
				"assent txn list --service %[1]s --state outbox\n", w.Service.Name)
		case w.Asked == 0:
			fmt.Fprintf(out, "%s has no pending calls, and no status URL to probe\n", w.Service.Name)
		case w.Error != "":
			fmt.Fprintf(out, "%s responded to %d of %d calls; last error: %s\n", w.Service.Name, w.Answered, w.Asked, quoteIfNeeded(w.Error))
			if n := len(w.Service.Instances); n > 1 {
				fmt.Fprintf(out, "that error is from one of its %d instances; to see them all: assent service get %s\n", n, w.Service.Name)
			}
		default:
			fmt.Fprintf(out, "%s is responding\n", w.Service.Name)
		}
		if h := &w.Service.Health; h.InFlight+h.Waiting > 0 {
			fmt.Fprintf(out, "%d more branches are waiting for it; they are retried sooner as it responds\n", h.InFlight+h.Waiting)
		}
	})
}
