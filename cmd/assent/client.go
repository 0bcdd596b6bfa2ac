package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/internal/reason"
	"github.com/assent-tx/assent/internal/rest"
	"github.com/assent-tx/assent/internal/shard"
)

// clientFlags are those of every command that talks to a coordinator.
type clientFlags struct {
	URL      string        `name:"url" help:"Coordinator's REST API; several nodes of it are divided by commas (default: ASSENT_ENDPOINTS, ASSENT_ENDPOINTS_FILE, ASSENT_URL, else http://127.0.0.1:7070)."`
	Output   string        `short:"o" default:"text" enum:"text,json" env:"ASSENT_OUTPUT" help:"How to answer: text (for people) or json (as the API answers)."`
	Wait     time.Duration `name:"request-wait" default:"30s" help:"How long to wait for an answer."`
	RetryFor time.Duration `default:"2s" help:"How long to try again when the coordinator is not there or not ready. Requests are safe to repeat."`

	Credentials discovery.Credentials `embed:""`
}

// Validate is called by kong.
func (f *clientFlags) Validate() error {
	if f.URL != "" {
		if err := discovery.Check(f.URL); err != nil {
			return fmt.Errorf("--url: write http://host:port: %w", err)
		}
	}
	if f.Wait < 10*time.Millisecond || f.Wait > 10*time.Minute {
		return fmt.Errorf("--request-wait is %v: use 10ms to 10m", f.Wait)
	}
	return nil
}

// client sends requests to a coordinator.
type client struct {
	flags  *clientFlags
	reason string // for the audit trail
	// redated is the request with another id, of the time that the coordinator has told; nil:
	// its id is not this command's to choose.
	redated func(unixMs uint64) any
}

func (f *clientFlags) client() *client { return &client{flags: f} }

// maxAnswerBytes bounds what is read: a page of 1000 transactions with results.
const maxAnswerBytes = 256 << 20

// refusal is an error that the coordinator answered, with what to do on a line of its own.
type refusal struct{ *discovery.RefusedError }

func (r *refusal) Error() string {
	text := fmt.Sprintf("%s: %s", r.Reason, r.Message)
	if r.Hint != "" {
		text += "\n  " + r.Hint
	}
	if r.Reason == discovery.ReasonRateLimited {
		text += fmt.Sprintf("\n  try again in %v, or wait with --retry-for", r.RetryAfter.Round(time.Millisecond))
	}
	return text
}

// ofCaller: it is about who asks, and says nothing of an earlier try.
func (r *refusal) ofCaller() bool {
	return r.Status == http.StatusUnauthorized || r.Status == http.StatusForbidden || r.Reason == discovery.ReasonRateLimited
}

// retryable: the request was not taken, or asks what may be asked again.
func (r *refusal) retryable() bool {
	return r.Status == http.StatusServiceUnavailable || r.Status == http.StatusTooManyRequests
}

// timeMs is what the coordinator's clock says, if it has refused an id for its time; else 0.
func (r *refusal) timeMs() uint64 {
	if r.Reason != string(reason.IDFromFuture) && r.Reason != string(reason.IDExpired) {
		return 0
	}
	ms, _ := strconv.ParseUint(r.Details[shard.TimeDetail], 10, 64) // 0: not told
	return ms
}

// unreachable is an error without an answer: the request may have been taken.
type unreachable struct{ err error }

func (u *unreachable) Error() string { return u.err.Error() }
func (u *unreachable) Unwrap() error { return u.err }

// do sends a request, and returns the body of a good answer.
func (c *client) do(ctx context.Context, method, path string, body any) ([]byte, error) {
	var payload []byte
	if body != nil {
		var err error
		if payload, err = rest.Encode(body); err != nil {
			return nil, &exitError{exitUsage, fmt.Errorf("the request cannot be written as JSON: %w", err)}
		}
	}
	answer, _, err := c.send(ctx, &discovery.Request{Method: method, Path: path, Body: payload, Reason: c.reason, Wait: c.flags.Wait, MaxBytes: maxAnswerBytes})
	if err != nil {
		return nil, err
	}
	if path == clusterPath { // which is not refused without a login, but tells only its id
		if v, err := read[rest.Cluster](answer.Body); err == nil && v.Node == "" && len(v.Nodes) == 0 {
			return nil, &exitError{exitRefused, errors.New("this coordinator shows its nodes only to an identity with a role\n  log in with --token-file or ASSENT_TOKEN_FILE, or with --cert and --cert-key")}
		}
	}
	return answer.Body, nil
}

// send sends a request until there is a good answer, a refusal that stays, or no more time. Every
// request of this API may be repeated: a submission carries its id. The answer comes with the cluster
// that the endpoints lead to, if that is known.
func (c *client) send(ctx context.Context, r *discovery.Request) (answer *discovery.Answer, cluster string, err error) {
	nodes, err := discovery.New(discovery.Config{Endpoints: []string{c.flags.URL}, Credentials: c.flags.Credentials, Static: true})
	if err != nil {
		return nil, "", &exitError{exitUsage, err}
	}
	defer nodes.Close()
	until, first := time.Now().Add(c.flags.RetryFor), true
	taken := false // an earlier try may have been
	for pause := 50 * time.Millisecond; ; pause = min(2*pause, time.Second) {
		answer, err := once(ctx, nodes, r)
		var refused *refusal
		errors.As(err, &refused)
		if refused != nil && refused.timeMs() > 0 && c.redated != nil && first && !r.MaybeTaken() {
			if r.Body, err = rest.Encode(c.redated(refused.timeMs())); err != nil {
				return nil, "", &exitError{exitUsage, err}
			}
			c.redated = nil
			continue
		}
		first = false // what has no answer may have been done
		if err == nil {
			return answer, nodes.Cluster(), nil
		}
		taken = taken || r.MaybeTaken() || errors.Is(err, errNoReason) || refused != nil && !refused.Untaken()
		wait := pause/2 + rand.N(pause/2)
		if refused != nil && refused.Status == http.StatusTooManyRequests {
			wait = max(wait, refused.RetryAfter)
		}
		if refused != nil && !refused.retryable() || errors.Is(err, discovery.ErrMixed) || errors.Is(err, discovery.ErrCutOff) || time.Now().Add(wait).After(until) {
			return nil, "", explain(nodes, err, taken)
		}
		select {
		case <-ctx.Done():
			return nil, "", explain(nodes, err, taken)
		case <-time.After(wait):
		}
	}
}

var errNoReason = errors.New("without a reason: is it a coordinator that answers there?")

func once(ctx context.Context, nodes *discovery.Nodes, r *discovery.Request) (*discovery.Answer, error) {
	answer, err := nodes.Do(ctx, r)
	switch {
	case err != nil:
		return nil, &unreachable{err}
	case answer.Status == http.StatusOK:
		return answer, nil
	}
	refused := answer.Refusal()
	if refused.Reason == "" && refused.Status == http.StatusBadRequest && strings.Contains(strings.ToLower(refused.Message), "https") {
		return nil, &exitError{exitUnknown, fmt.Errorf("%s takes only TLS: write https://, and name its authority with --ca", answer.Node)}
	}
	if refused.Reason == "" {
		return nil, &unreachable{fmt.Errorf("HTTP status %d %w", refused.Status, errNoReason)}
	}
	return nil, &refusal{refused}
}

// explain gives an error its exit code and says what to do. taken: some try may have been.
func explain(nodes *discovery.Nodes, err error, taken bool) error {
	var (
		refused *refusal
		nobody  *unreachable
	)
	switch {
	case errors.Is(err, discovery.ErrMixed):
		return &exitError{exitUsage, err}
	case errors.Is(err, discovery.ErrCutOff):
		return &exitError{exitUnknown, err}
	case errors.As(err, new(*tls.CertificateVerificationError)):
		return &exitError{exitUnknown, fmt.Errorf("the certificate of %s is not trusted: %w", nodes, err)}
	case errors.As(err, &refused) && refused.ofCaller():
		if taken {
			return &exitError{exitUnknown, fmt.Errorf("%w\n  an earlier try of the request has no answer", err)}
		}
		return &exitError{exitRefused, err}
	case refused != nil:
		if refused.retryable() || refused.Reason == string(reason.OutcomeUnknown) {
			return &exitError{exitUnknown, err}
		}
		return &exitError{exitRefused, err}
	case errors.As(err, &nobody):
		return &exitError{exitUnknown, fmt.Errorf("no answer from %s: %w\n  is the coordinator running? start one with: assent serve --data DIR; name another with --url or ASSENT_ENDPOINTS", nodes, err)}
	}
	return err
}

// show writes an answer: as it came for programs, or by text for people.
func show[T any](f *clientFlags, out io.Writer, answer []byte, text func(io.Writer, *T)) error {
	if f.Output == "json" {
		_, err := out.Write(append(bytes.TrimRight(answer, "\n"), '\n'))
		return err
	}
	v, err := read[T](answer)
	if err != nil {
		return err
	}
	var buf bytes.Buffer
	text(&buf, v)
	_, err = out.Write(buf.Bytes())
	return err
}

// read accepts fields that this version does not know: the server may be newer.
func read[T any](answer []byte) (*T, error) {
	v := new(T)
	if err := rest.DecodeAnswer(answer, v); err != nil {
		return nil, &exitError{exitUnknown, fmt.Errorf("the answer cannot be read: %w", err)}
	}
	return v, nil
}
