package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/url"
	"reflect"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// serviceCmd is `assent service`.
type serviceCmd struct {
	Put    servicePutCmd    `cmd:"" help:"Register a service, or replace its endpoints, actions and limits."`
	Get    serviceGetCmd    `cmd:"" help:"Show a service."`
	List   serviceListCmd   `cmd:"" help:"List the services."`
	Delete serviceDeleteCmd `cmd:"" help:"Drain a service, then remove it."`
	Wake   serviceWakeCmd   `cmd:"" help:"Retry a service's pending calls now, after it has been fixed."`
	Enroll serviceEnrollCmd `cmd:"" help:"Write the token, the signing key and the environment file of a new service."`
	Key    serviceKeyCmd    `cmd:"" help:"Print the key with which a service verifies the coordinator's calls."`

	RemoveInstance serviceRemoveInstanceCmd `cmd:"" help:"Remove one instance of a service."`
	AcceptBroker   serviceAcceptBrokerCmd   `cmd:"" help:"Move a service to another message broker, and keep its outbox."`
	Expired        serviceExpiredCmd        `cmd:"" help:"Publish or drop all messages that fail after a restore because their records have expired."`
	Verify         serviceVerifyCmd         `cmd:"" help:"List the commits that a service's database has lost in a failover or a restore."`
	Resolve        serviceResolveCmd        `cmd:"" help:"Close a service's lost commits, after you have repaired the data."`
}

type servicePutCmd struct {
	clientFlags
	reasonFlag
	Name string `arg:"" help:"Name: a-z, 0-9, '.', '_' and '-'."`

	Base     string `placeholder:"URL" help:"Short for --prepare URL/prepare, --commit URL/commit and so on."`
	Prepare  string `placeholder:"URL" help:"Endpoint that executes a branch and votes."`
	Commit   string `placeholder:"URL" help:"Endpoint that commits a branch."`
	Rollback string `placeholder:"URL" help:"Endpoint that rolls back a branch."`
	Status   string `placeholder:"URL" help:"Endpoint that reports the state of a branch; optional."`
	Execute  string `placeholder:"URL" help:"Endpoint that executes operations before prepare, for steps that need results immediately; optional, and not part of --base."`
	InDoubt  string `placeholder:"URL" help:"Endpoint that lists prepared branches, so that the coordinator can find orphans; optional, and not part of --base."`
	Vote     string `placeholder:"URL" help:"Endpoint that reports whether a client has prepared its own branch; optional, and not part of --base."`
	Batch    string `placeholder:"URL" help:"Endpoint that accepts several calls in one request; optional, and not part of --base."`

	Capability         []string      `placeholder:"NAME" help:"one_phase, read_only, list_in_doubt, tombstone; repeatable (default: tombstone)."`
	Resource           []string      `placeholder:"NAME" help:"Resource that the service offers; repeatable."`
	Isolation          string        `placeholder:"WHO" help:"coordinator (default) or participant."`
	RequireKeys        bool          `help:"Reject operations that declare no key."`
	LockPartitions     uint32        `placeholder:"N" help:"Number of shards that the service's locks are spread over. It is kept if omitted; a new service has 1."`
	LockPartitionDepth uint32        `placeholder:"N" help:"Number of leading segments of a key that select its shard: 1, or 2 with --lock-partitions, which spreads the keys account/N. It is kept if omitted; a new service has 1."`
	MaxInFlight        uint32        `placeholder:"N" help:"Maximum number of concurrent calls."`
	CallsPerSecond     *float64      `placeholder:"N" help:"Calls a second that the service accepts from the whole cluster, such as 20 or 0.5. It is kept if omitted; 0 removes it."`
	PrepareTimeout     time.Duration `placeholder:"D" help:"Timeout for one prepare attempt."`
	FinishTimeout      time.Duration `placeholder:"D" help:"Timeout for one commit or rollback attempt."`

	Operations string `placeholder:"FILE" help:"YAML or JSON file that declares the service's operations, and the parameters and locks of its actions."`
	Instance   string `placeholder:"NAME" help:"Register one named instance instead of the nameless one. It expires unless it renews itself or is the last."`
	Exclusive  bool   `help:"Send calls to only one instance at a time."`
	Zone       string `placeholder:"NAME" help:"Zone in which the instance runs. A node prefers the healthy instances in its own zone."`

	OwnWatermark bool `help:"The service applies forgotten_below only to its own records, so that need not wait for other services."`

	actionFlags
}

// Help is shown by --help.
func (*servicePutCmd) Help() string {
	return `  assent service put bank-a --base http://127.0.0.1:7081
  assent service put bank-b --prepare http://b/p --commit http://b/c --rollback http://b/r --max-in-flight 64
  assent service put bank-c --base http://c/assent --execute http://c/assent/execute --in-doubt http://c/assent/in-doubt
  assent service put hotel --action book=http://h/book --undo book=http://h/cancel --action mail=http://h/mail
  assent service put mail --action send=http://m/send --done send=200,202 --validate send=http://m/check
  assent service put sms --action send=http://s/send --done-body 'send={"code":0}'
  assent service put pay --descriptors shop.binpb --action charge=grpc://p:50051/shop.Payment/Charge \
    --undo charge=grpc://p:50051/shop.Payment/Refund --undo-request 'charge={"id":"{result.id}"}'
  assent service put bank-d --base http://d1/assent --instance d1 --operations operations.yaml
  assent service put cards --calls-per-second 20

A service prepares operations, has actions, or both. The file for --operations looks like this:

  operations:
    debit: {params: {account: integer}, locks: ["account/{account}"]}
  actions:
    book: {params: {room: string}, locks: [{key: "room/{room}", mode: shared}]}

For a registered service, the endpoints, actions and limits are replaced immediately; any that
you omit are removed. The identity of the service's data, its lock partitions and its declared
rate are kept. With no other setting, --calls-per-second changes only the rate.`
}

// Run registers the service, or replaces its registration.
func (c *servicePutCmd) Run(ctx context.Context, std *streams) error {
	actions, err := c.actions()
	if err != nil {
		return &exitError{exitUsage, err}
	}
	body := rest.PutServiceBody{
		Actions: actions,
		HTTP: rest.HTTPEndpoints{
			Prepare:  c.Prepare,
			Commit:   c.Commit,
			Rollback: c.Rollback,
			Status:   c.Status,
			Execute:  c.Execute,
			InDoubt:  c.InDoubt,
			Vote:     c.Vote,
			Batch:    c.Batch,
		},
		Capabilities: c.Capability, Resources: c.Resource, Isolation: c.Isolation, RequireKeys: c.RequireKeys,
		LockPartitions: c.LockPartitions, LockPartitionDepth: c.LockPartitionDepth,
		Instance: c.Instance, Exclusive: c.Exclusive, Zone: c.Zone, OwnWatermark: c.OwnWatermark,
		Limits: rest.ServiceLimits{
			PrepareTimeout: rest.NonZero(c.PrepareTimeout),
			FinishTimeout:  rest.NonZero(c.FinishTimeout),
			CallsPerSecond: c.CallsPerSecond,
		},
	}
	if c.Operations != "" {
		if err := readDeclarations(c.Operations, &body); err != nil {
			return &exitError{exitUsage, fmt.Errorf("--operations %s: %w", c.Operations, err)}
		}
	}
	if c.MaxInFlight != 0 {
		body.Limits.MaxInFlight = &c.MaxInFlight
	}
	if base := strings.TrimSuffix(c.Base, "/"); base != "" {
		for _, e := range []struct {
			url  *string
			path string
		}{{&body.HTTP.Prepare, "/prepare"}, {&body.HTTP.Commit, "/commit"}, {&body.HTTP.Rollback, "/rollback"}, {&body.HTTP.Status, "/status"}} {
			if *e.url == "" {
				*e.url = base + e.path
			}
		}
	}
	if rate := c.CallsPerSecond; rate != nil && (math.IsNaN(*rate) || math.IsInf(*rate, 0)) { // JSON has no such numbers
		return &exitError{exitUsage, fmt.Errorf("--calls-per-second needs a number; 0 removes the declared rate")}
	}
	prepares := len(actions) == 0 && !setsOnlyRate(body) || body.HTTP != rest.HTTPEndpoints{}
	if prepares && (body.HTTP.Prepare == "" || body.HTTP.Commit == "" || body.HTTP.Rollback == "") {
		return &exitError{exitUsage, fmt.Errorf("specify --prepare, --commit and --rollback, or --base for all of them; " +
			"or only --action, for a service that prepares nothing")}
	}
	response, err := c.client().withReason(c.Reason).do(ctx, http.MethodPut, servicePath(c.Name), body)
	if err != nil {
		return err
	}
	return show(&c.clientFlags, std.out, response, serviceText)
}

// setsOnlyRate reports whether a registration has a declared rate and nothing else.
func setsOnlyRate(body rest.PutServiceBody) bool {
	only := rest.PutServiceBody{Actions: map[string]rest.Action{}, Limits: rest.ServiceLimits{CallsPerSecond: body.Limits.CallsPerSecond}}
	return body.Limits.CallsPerSecond != nil && reflect.DeepEqual(body, only)
}

type serviceGetCmd struct {
	clientFlags
	Name string `arg:"" help:"Name of the service."`
}

// Run shows the service.
func (c *serviceGetCmd) Run(ctx context.Context, std *streams) error {
	response, err := c.client().do(ctx, http.MethodGet, servicePath(c.Name), nil)
	if err != nil {
		return err
	}
	return show(&c.clientFlags, std.out, response, serviceText)
}

type serviceListCmd struct {
	clientFlags
	Resource string `placeholder:"NAME" help:"List only the services that have registered this resource."`
}

// Run lists the services.
func (c *serviceListCmd) Run(ctx context.Context, std *streams) error {
	path := "/v1/services"
	if c.Resource != "" {
		path += "?resource=" + url.QueryEscape(c.Resource)
	}
	response, err := c.client().do(ctx, http.MethodGet, path, nil)
	if err != nil {
		return err
	}
	return show(&c.clientFlags, std.out, response, func(out io.Writer, list *rest.ServiceList) {
		if len(list.Services) == 0 && c.Resource != "" {
			fmt.Fprintf(out, "no service has registered the resource %q\n", c.Resource)
			return
		}
		if len(list.Services) == 0 {
			fmt.Fprintln(out, "no services; register one with: assent service put NAME --base URL")
			return
		}
		w := table(out, "NAME", "STATE", "OPEN", "ANSWERS", "CAPABILITIES", "PREPARE", "ACTIONS")
		for _, s := range list.Services {
			responding := ""
			switch {
			case s.Health.Failures > 0:
				responding = cmp.Or(failureLabels[failure.Cause(s.Health.Cause)], "failing") + " since " + s.Health.FailingSince.Format(time.RFC3339)
			case !s.Health.AnsweredAt.IsZero():
				responding = "yes"
			}
			row(w, s.Name, string(s.State), fmt.Sprint(s.OpenTransactions), responding, strings.Join(s.Capabilities, ","),
				s.HTTP.Prepare, actionsSummary(&s))
		}
		_ = w.Flush() // writes to a buffer, so it cannot fail
	})
}

type serviceDeleteCmd struct {
	clientFlags
	reasonFlag
	Name string `arg:"" help:"Name of the service."`
}

// Help is shown by --help.
func (*serviceDeleteCmd) Help() string {
	return `The service accepts no new transactions, and is removed once its last open transaction has
ended and its outbox is empty. The command waits for that. If --request-wait expires first,
it shows the draining service and exits with code 3; the removal still continues.`
}

// Run drains the service and removes it.
func (c *serviceDeleteCmd) Run(ctx context.Context, std *streams) error {
	response, err := c.client().withReason(c.Reason).do(ctx, http.MethodDelete, servicePath(c.Name), nil)
	if err != nil {
		return err
	}
	s, err := read[rest.Service](response)
	if err != nil {
		return err
	}
	if err := show(&c.clientFlags, std.out, response, func(out io.Writer, s *rest.Service) {
		fmt.Fprintf(out, "%s is %s\n", s.Name, s.State)
	}); err != nil {
		return err
	}
	if s.State != wire.ServiceRemoved {
		actions := english.Plural(int(s.Health.Outbox), "action", "") + " in its outbox"
		if s.OpenTransactions == 0 && s.Health.Outbox > 0 {
			return &exitError{exitUnknown, fmt.Errorf("%s is waiting for %s: assent txn list --service %[1]s --state outbox\n"+
				"  to drop or cancel them: assent txn settle --help", c.Name, actions)}
		}
		left := fmt.Sprintf("%d open transactions", s.OpenTransactions)
		if s.Health.Outbox > 0 {
			left += " and " + actions
		}
		return &exitError{exitUnknown, fmt.Errorf("%s is waiting for %s: assent txn list --service %s\n"+
			"  if it is permanently lost, end them manually: assent txn settle --help", c.Name, left, c.Name)}
	}
	return nil
}

func serviceText(out io.Writer, s *rest.Service) {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	row(w, "NAME", s.Name)
	state := fmt.Sprintf("%s, %d open transactions", s.State, s.OpenTransactions)
	if s.State == wire.ServiceDraining {
		state += "; it is removed when none is open and its outbox is empty, and can then be registered again"
	}
	row(w, "STATE", state)
	row(w, "HEALTH", healthText(s))
	for _, warning := range s.Warnings {
		row(w, "WARNING", warning)
	}
	if h := &s.Health; h.InFlight+h.Waiting > 0 {
		calls := fmt.Sprintf("%d in flight, %d waiting", h.InFlight, h.Waiting)
		if !h.RetryAt.IsZero() {
			calls += ", next attempt at " + h.RetryAt.Format(time.RFC3339)
		}
		row(w, "CALLS", calls)
	}
	backlogRows(w, s)
	instanceRows(w, s)
	row(w, "GENERATION", fmt.Sprint(s.Generation))
	optional(w, "IDENTITY", s.Identity)
	optional(w, "BROKER", s.Broker)
	if s.HTTP.Prepare != "" {
		row(w, "PREPARE", s.HTTP.Prepare)
		row(w, "COMMIT", s.HTTP.Commit)
		row(w, "ROLLBACK", s.HTTP.Rollback)
		optional(w, "STATUS", s.HTTP.Status)
		row(w, "EXECUTE", cmp.Or(s.HTTP.Execute, "none: its operations run at the commit (service put --execute URL)"))
		optional(w, "IN DOUBT", s.HTTP.InDoubt)
		optional(w, "VOTE", s.HTTP.Vote)
		optional(w, "BATCH", s.HTTP.Batch)
	}
	optional(w, "RESOURCES", strings.Join(s.Resources, ", "))
	row(w, "CAPABILITIES", strings.Join(s.Capabilities, ", "))
	row(w, "ISOLATION", s.Isolation)
	row(w, "REQUIRE KEYS", fmt.Sprint(s.RequireKeys))
	row(w, "LOCK PARTITIONS", fmt.Sprint(s.LockPartitions))
	if s.LockPartitionDepth > 1 {
		row(w, "PARTITION DEPTH", fmt.Sprint(s.LockPartitionDepth))
	}
	if s.Limits.MaxInFlight != nil {
		row(w, "LIMITS", fmt.Sprintf("%d calls, prepare %v, finish %v", *s.Limits.MaxInFlight, s.Limits.PrepareTimeout, s.Limits.FinishTimeout))
	}
	if rate := s.Limits.CallsPerSecond; rate != nil {
		row(w, "CALLS PER SECOND", fmt.Sprint(*rate))
	}
	_ = w.Flush() // writes to a buffer, so it cannot fail
	actionsText(out, s)
	declarationsText(out, s)
	instancesText(out, s)
}

// failureLabels name the causes of failed calls, in the column that says whether a service responds.
var failureLabels = map[failure.Cause]string{
	failure.Slow: "not in time", failure.InProgress: "in progress", failure.ErrorInBody: "with errors", failure.NoResponse: "not",
	failure.Unavailable: "unavailable", failure.RecordExpired: "record expired", failure.WrongResponder: "wrong responder",
	failure.ErrorResponse: "with errors", failure.RateLimited: "rate-limited", failure.StatusNotFound: "status URL not found",
}

func healthText(s *rest.Service) string {
	h := &s.Health
	since := h.FailingSince.Format(time.RFC3339)
	switch cause := failure.Cause(h.Cause); {
	case h.Failures > 0 && cause == failure.Slow:
		return fmt.Sprintf("not responding in time since %s, last error: %s; check that it is alive; if it only needs more time: "+
			"assent service put with --action-timeout, --prepare-timeout or --finish-timeout", since, quoteIfNeeded(h.LastError))
	case h.Failures > 0 && cause == failure.InProgress:
		return fmt.Sprintf("responds with 202 (in progress) since %s; if that means success: assent service put with --done ACTION=200,202",
			since)
	case h.Failures > 0 && cause == failure.ErrorInBody:
		return fmt.Sprintf("reports errors with a successful status since %s, last error: %s; "+
			"to say what they mean: assent service put with --done-body, --undone-body or --refused-body, "+
			"or else --any-body", since, quoteIfNeeded(h.LastError))
	case h.Failures > 0 && cause == failure.Unavailable:
		return fmt.Sprintf("unavailable since %s, last error: %s; once it is fixed: assent service wake %s",
			since, quoteIfNeeded(h.LastError), s.Name)
	case h.Failures > 0 && cause == failure.RateLimited:
		return fmt.Sprintf("rate-limited since %s, last error: %s; to keep below its limit: assent service put %s --calls-per-second N",
			since, quoteIfNeeded(h.LastError), s.Name)
	case h.Failures > 0:
		state := "failing"
		if cause == failure.NoResponse {
			state = "not responding"
		}
		return fmt.Sprintf("%s since %s, %d calls failed, last error: %s; once it is fixed: assent service wake %s",
			state, since, h.Failures, quoteIfNeeded(h.LastError), s.Name)
	case h.AnsweredAt.IsZero():
		return "not called yet"
	}
	return "responding, last response at " + h.AnsweredAt.Format(time.RFC3339)
}
