package participant

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/outcome"
	"github.com/assent-tx/assent/internal/protocol/signature"
	"github.com/assent-tx/assent/participant/internal/fence"
	"github.com/assent-tx/assent/participant/internal/protocol"
)

// parseCall decodes and validates a request body. It ignores unknown fields, so that a newer
// coordinator can call an older participant.
func parseCall(body []byte, maxOperations int) (*Call, error) {
	var w struct {
		Cluster        string  `json:"cluster"`
		Transaction    string  `json:"transaction"`
		Branch         uint32  `json:"branch"`
		Service        string  `json:"service"`
		Phase          Phase   `json:"phase"`
		Attempt        uint64  `json:"attempt"`
		Term           uint64  `json:"term"`
		Token          string  `json:"token"`
		Identity       string  `json:"identity"`
		ForgottenBelow string  `json:"forgotten_below"`
		Shard          *uint32 `json:"shard"`
		Shards         *uint32 `json:"shards"`
		Operations     []struct {
			Payload json.RawMessage `json:"payload"`
		} `json:"operations"`
		Count    *int   `json:"count"`
		Digest   string `json:"digest"`
		OnePhase bool   `json:"one_phase"`
		MayWait  bool   `json:"may_wait"`
		Own      bool   `json:"own"`

		DecidedBy string `json:"decided_by"`

		First     *int   `json:"first"`
		Executed  int    `json:"executed"`
		Execution string `json:"execution"`
		Opened    bool   `json:"opened"`

		FirstBeganMs uint64 `json:"first_began_ms"`

		VerifiedRun string            `json:"verified_run"`
		Verify      *evidence.Request `json:"verify"`
		Repair      *outcome.Repair   `json:"repair"`
	}
	if err := json.Unmarshal(body, &w); err != nil {
		return nil, fmt.Errorf("body: %w", err)
	}
	c := &Call{
		Phase: w.Phase, Cluster: w.Cluster, Transaction: w.Transaction, Branch: w.Branch, Service: w.Service,
		Attempt: w.Attempt, Term: w.Term, Token: w.Token, ForgottenBelow: w.ForgottenBelow,
		Digest: w.Digest, OnePhase: w.OnePhase, Identity: w.Identity, VerifiedRun: w.VerifiedRun,
	}
	if c.Service == "" {
		return nil, errors.New("service: missing")
	}
	if err := c.check(w.Shard, w.Shards); err != nil {
		return nil, err
	}
	switch c.Phase {
	case PhasePrepare:
		c.Own = w.Own
		if c.Own {
			if len(w.Operations) > 0 || w.Executed != 0 || w.OnePhase {
				return nil, errors.New("own: such a prepare has no operations, and is never one_phase")
			}
			return c, nil
		}
		if !localcommit.ValidDecider(w.DecidedBy) {
			return nil, fmt.Errorf("decided_by: %q is not a service's name", protocol.Clip(w.DecidedBy, 64))
		}
		c.Executed, c.MayWait, c.DecidedBy = w.Executed, w.MayWait, w.DecidedBy
	case PhaseExecute:
		if w.First == nil {
			return nil, errors.New("first: missing")
		}
		c.First, c.Opened, c.firstBeganMs = *w.First, w.Opened, w.FirstBeganMs
	case PhaseStatus:
		c.verify, c.repair = w.Verify, w.Repair
		return c, checkEvidenceRequest(w.Verify)
	default:
		return c, nil
	}
	c.Execution = w.Execution
	switch {
	case c.First < 0 || c.First > maxExecuted:
		return nil, fmt.Errorf("first: not a number from 0 to %d", maxExecuted)
	case c.Executed < 0 || c.Executed > maxExecuted:
		return nil, fmt.Errorf("executed: not a number from 0 to %d", maxExecuted)
	case len(c.Execution) > maxExecutionBytes:
		return nil, fmt.Errorf("execution: longer than %d bytes", maxExecutionBytes)
	case len(w.Operations) == 0 && c.Executed == 0:
		return nil, errors.New("operations: missing or empty")
	case len(w.Operations) > maxOperations:
		return nil, fmt.Errorf("operations: %d, more than the limit of %d", len(w.Operations), maxOperations)
	case w.Count == nil && c.Phase == PhasePrepare:
		return nil, errors.New("count: missing")
	case len(c.Digest) != 2*sha256.Size:
		return nil, fmt.Errorf("digest: not %d hex digits", 2*sha256.Size)
	}
	c.Count = len(w.Operations)
	if w.Count != nil {
		c.Count = *w.Count
	}
	c.Operations = make([]json.RawMessage, len(w.Operations))
	for i, op := range w.Operations {
		if op.Payload == nil {
			return nil, fmt.Errorf("operations[%d].payload: missing", i)
		}
		c.Operations[i] = op.Payload
	}
	return c, nil
}

// parseAction parses a call of an action. Idempotency-Key is the only required header.
func parseAction(h http.Header, phase Phase, body []byte) (*Call, error) {
	key := strings.Split(h.Get("Idempotency-Key"), "/")
	if len(key) != 3 || key[2] != string(phase) {
		return nil, fmt.Errorf("Idempotency-Key: %q is not transaction/branch/%s", protocol.Clip(h.Get("Idempotency-Key"), 128), phase)
	}
	c := &Call{
		Phase: phase, Transaction: key[0], Service: h.Get("Assent-Service"), Cluster: h.Get("Assent-Cluster"), Identity: h.Get("Assent-Identity"),
		Token: h.Get("Assent-Token"), ForgottenBelow: h.Get("Assent-Forgotten-Below"),
		OriginalToken: h.Get("Assent-Original-Token"), CommittedIn: h.Get("Assent-Committed-In"), OrderHash: h.Get("Assent-Order-Hash"),
		TraceParent: h.Get("Traceparent"), TraceState: h.Get("Tracestate"),
	}
	branch, err := strconv.ParseUint(key[1], 10, 32)
	if err != nil {
		return nil, fmt.Errorf("Idempotency-Key: %q is not a valid branch number", protocol.Clip(key[1], 32))
	}
	c.Branch = uint32(branch)
	if term := h.Get("Assent-Term"); term != "" {
		if c.Term, err = strconv.ParseUint(term, 10, 64); err != nil {
			return nil, fmt.Errorf("Assent-Term: %q is not a number", protocol.Clip(term, 32))
		}
	}
	shard, err := shardIn(h, "Assent-Shard")
	if err != nil {
		return nil, err
	}
	shards, err := shardIn(h, "Assent-Shards")
	if err != nil {
		return nil, err
	}
	if err := c.check(shard, shards); err != nil {
		return nil, err
	}
	payload := json.RawMessage(body)
	if phase == PhaseUndo {
		var undo struct{ Payload, Result json.RawMessage }
		if err := json.Unmarshal(body, &undo); err != nil {
			return nil, fmt.Errorf("body: %w", err)
		}
		payload, c.result = undo.Payload, undo.Result
	}
	if !json.Valid(payload) {
		return nil, errors.New("the payload is missing or is not valid JSON")
	}
	c.Operations, c.Count = []json.RawMessage{payload}, 1
	return c, nil
}

// shardIn parses a numeric header. It returns nil if the header is absent.
func shardIn(h http.Header, name string) (*uint32, error) {
	text := h.Get(name)
	if text == "" {
		return nil, nil //nolint:nilnil // an absent header is not an error
	}
	n, err := strconv.ParseUint(text, 10, 32)
	if err != nil {
		return nil, fmt.Errorf("%s: %q is not a number", name, protocol.Clip(text, 32))
	}
	given := uint32(n)
	return &given, nil
}

// check validates the fields that are common to all phases. shard and shards identify the
// transaction's home shard, and are nil if the call does not give them.
func (c *Call) check(shard, shards *uint32) error {
	switch {
	case !protocol.ValidID(c.Transaction):
		return fmt.Errorf("transaction: %q is not a UUIDv7 in canonical form", protocol.Clip(c.Transaction, 64))
	case c.Cluster != "" && !protocol.ValidCluster(c.Cluster):
		return fmt.Errorf("cluster: %q is not 32 hexadecimal digits", protocol.Clip(c.Cluster, 64))
	case c.Branch == 0:
		return errors.New("branch: missing or 0")
	case len(c.Token) > maxTokenBytes:
		return fmt.Errorf("token: longer than %d bytes", maxTokenBytes)
	case len(c.Identity) > fence.MaxIdentityBytes:
		return fmt.Errorf("identity: longer than %d bytes", fence.MaxIdentityBytes)
	case c.ForgottenBelow != "" && !protocol.ValidID(c.ForgottenBelow):
		return fmt.Errorf("forgotten_below: %q is not a UUIDv7 in canonical form", protocol.Clip(c.ForgottenBelow, 64))
	case (shard == nil) != (shards == nil):
		return errors.New("shard, shards: must be set together")
	case shards == nil:
		return nil
	}
	c.Shard, c.Shards = *shard, *shards
	if c.Shards == 0 || c.Shards > protocol.MaxShards || c.Shard != protocol.RandA(c.Transaction)%c.Shards {
		return fmt.Errorf("shard: %d of %d is not the home shard of %s", c.Shard, c.Shards, c.Transaction)
	}
	return nil
}

// subject returns the subject for which the coordinator signs this call.
func (c *Call) subject() signature.Subject {
	key := c.Transaction + "/" + strconv.FormatUint(uint64(c.Branch), 10) + "/" + string(c.Phase)
	if c.Phase == PhaseExecute {
		key += "/" + strconv.Itoa(c.First)
	}
	return signature.Subject{Key: key}
}
