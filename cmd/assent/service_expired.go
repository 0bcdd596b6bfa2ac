package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

const (
	expiredAtOnce = 16 // concurrent requests; a shard accepts 64 retries at a time
	// A message is attempted only once its predecessor with the same order key has ended. So the command polls until
	// none has failed for expiredQuiet.
	expiredPoll  = 50 * time.Millisecond
	expiredQuiet = 3 * time.Second
)

var errNotPublished = errors.New("was not published")

type serviceExpiredCmd struct {
	clientFlags
	Name    string      `arg:"" help:"Name of the service."`
	Publish bool        `xor:"how" required:"" help:"Publish them, possibly for the second time. Needs a Kafka agent."`
	Drop    bool        `xor:"how" required:"" help:"Drop them, although they may never have been delivered."`
	Reason  auditReason `required:"" placeholder:"TEXT" help:"Reason to record."`
}

// Help is shown by --help.
func (*serviceExpiredCmd) Help() string {
	return `After a restore, a service may no longer know whether it has had a message from the backup. Such
a message fails with RECORD_EXPIRED, and blocks its order key. This command ends all of them,
including those that are queued behind one another, and touches no other message. It is safe to
run again.

  assent txn list --service events --state failing
  assent service expired events --publish --reason "consumers deduplicate"`
}

type expiredSummary struct {
	Published int `json:"published"`
	Dropped   int `json:"dropped"`
}

// Run ends the expired messages, and reports how many even if it fails.
func (c *serviceExpiredCmd) Run(ctx context.Context, std *streams) error {
	ended := map[string]bool{}
	failure := c.endAll(ctx, c.client().withReason(c.Reason), ended)
	if failure != nil && len(ended) == 0 {
		return failure
	}
	summary := expiredSummary{Published: len(ended)}
	if c.Drop {
		summary = expiredSummary{Dropped: len(ended)}
	}
	encoded, err := json.Marshal(summary)
	if err != nil {
		return err
	}
	return cmp.Or(failure, show(&c.clientFlags, std.out, encoded, func(out io.Writer, s *expiredSummary) {
		fmt.Fprintf(out, "published %d, dropped %d\n", s.Published, s.Dropped)
	}))
}

// endAll adds the path of each message that it ends to ended. It continues past those that fail again.
func (c *serviceExpiredCmd) endAll(ctx context.Context, api *client, ended map[string]bool) (failure error) {
	failed := map[string]bool{}
	var first error
	defer func() {
		if failure == nil && first != nil {
			failure = &exitError{exitFailed, fmt.Errorf(
				"%d failed again (assent txn list --service %s --state failing); fix them, and rerun this command: %w",
				len(failed), c.Name, first)}
		}
	}()
	for last := time.Now(); ; {
		response, err := api.do(ctx, http.MethodGet, servicePath(c.Name), nil)
		if err != nil {
			return err
		}
		if s, err := read[rest.Service](response); err != nil || s.Health.Outbox == 0 {
			return err
		}
		paths, err := c.list(ctx, api)
		paths = slices.DeleteFunc(paths, func(path string) bool { return failed[path] })
		if err != nil || len(paths) == 0 && time.Since(last) > expiredQuiet {
			return err
		}
		for batch := range slices.Chunk(paths, expiredAtOnce) {
			errs := make([]error, len(batch))
			var requests sync.WaitGroup
			for i, path := range batch {
				requests.Go(func() { errs[i] = c.end(ctx, api, path) })
			}
			requests.Wait()
			for i, path := range batch {
				if errs[i] == nil {
					ended[path], last = true, time.Now()
				} else if errors.Is(errs[i], errNotPublished) {
					failed[path], first, errs[i] = true, cmp.Or(first, errs[i]), nil
				}
			}
			if err := cmp.Or(errs...); err != nil {
				return err
			}
		}
		select {
		case <-time.After(expiredPoll):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// list returns the paths of the service's messages whose latest attempt found their record expired.
func (c *serviceExpiredCmd) list(ctx context.Context, api *client) (paths []string, _ error) {
	q := url.Values{"service": {c.Name}, "state": {"failing"}, "page_size": {"1000"}}
	for {
		response, err := api.do(ctx, http.MethodGet, "/v1/transactions?"+q.Encode(), nil)
		if err != nil {
			return nil, err
		}
		page, err := read[rest.TransactionList](response)
		if err != nil {
			return nil, err
		}
		for _, t := range page.Transactions {
			for _, b := range t.Branches {
				if b.Service == c.Name && b.When == afterCommit && wire.ParseCause(b.LastError) == failure.RecordExpired {
					paths = append(paths, branchPath(t.ID, b.ID))
				}
			}
		}
		if page.NextPageToken == "" {
			return paths, nil
		}
		q.Set("page_token", page.NextPageToken)
	}
}

func (c *serviceExpiredCmd) end(ctx context.Context, api *client, path string) error {
	if c.Drop {
		_, err := api.do(ctx, http.MethodPost, path+":settle", rest.SettleBody{Outcome: "undone", Reason: string(c.Reason)})
		if rejected, ok := errors.AsType[*rejection](err); ok && rejected.Reason == string(reason.BranchEnded) {
			return nil
		}
		return err
	}
	var lastError string
	for range 2 { // the first request may report on an ordinary attempt that was already in flight
		response, err := api.do(ctx, http.MethodPost, path+":republish", nil)
		if err != nil {
			return err
		}
		r, err := read[rest.RetryResult](response)
		if err != nil || r.Error == "" {
			return err
		}
		lastError = r.Error
	}
	if wire.ParseCause(lastError) == failure.RecordExpired {
		return &exitError{exitFailed, errors.New("the service cannot publish expired messages: " +
			"upgrade its Kafka agent, or submit their payloads again and use --drop")}
	}
	return fmt.Errorf("%s %w: %s", path, errNotPublished, quoteIfNeeded(lastError))
}
