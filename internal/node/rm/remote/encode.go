package remote

import (
	"bytes"
	"encoding/hex"
	"encoding/json"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/evidence"
	rules "github.com/assent-tx/assent/internal/protocol/outcome"
)

// encode returns the request body of a call.
func encode(c *rm.Call) []byte {
	switch {
	case c.Phase.IsAction():
		return actionBody(c)
	case c.Phase == rm.List:
		return nil
	}
	body := newCallBody(c)
	encoded, _ := json.Marshal(body) //nolint:errchkjson // strings, numbers and booleans cannot fail
	if body.workFields == nil || len(c.Operations) == 0 {
		return encoded
	}
	return withPayloads(encoded, c.Operations)
}

// callBody is the body of a call of the participant contract.
type callBody struct {
	Transaction    string            `json:"transaction"`
	Cluster        string            `json:"cluster"`
	Branch         uint32            `json:"branch"`
	Service        string            `json:"service"`
	Phase          string            `json:"phase"`
	Attempt        uint32            `json:"attempt"`
	Term           uint64            `json:"term"`
	Token          string            `json:"token"`
	Identity       string            `json:"identity,omitempty"`
	ForgottenBelow string            `json:"forgotten_below,omitempty"`
	VerifiedRun    string            `json:"verified_run,omitempty"`
	Verify         *evidence.Request `json:"verify,omitempty"`
	Repair         *rules.Repair     `json:"repair,omitempty"`
	Shard          uint32            `json:"shard"`
	Shards         uint32            `json:"shards"`
	Own            bool              `json:"own,omitempty"`
	*executeFields
	*workFields
}

// executeFields are the members that only an execute has.
type executeFields struct {
	First        uint32 `json:"first"`
	FirstBeganMs uint64 `json:"first_began_ms,omitempty"`
	Opened       bool   `json:"opened,omitempty"`
}

// workFields are the members of a call that carries operations.
type workFields struct {
	Operations [0]struct{} `json:"operations"` // withPayloads fills the list
	Count      int         `json:"count"`
	Digest     string      `json:"digest"`
	Executed   uint32      `json:"executed,omitempty"`
	Execution  string      `json:"execution,omitempty"`
	OnePhase   bool        `json:"one_phase,omitempty"`
	MayWait    bool        `json:"may_wait,omitempty"`
	DecidedBy  string      `json:"decided_by,omitempty"`
}

func newCallBody(c *rm.Call) *callBody {
	body := &callBody{
		Transaction: c.Txn.String(), Cluster: c.Cluster, Branch: c.Branch, Service: c.Service, Phase: c.Phase.String(),
		Attempt: c.Attempt, Term: c.Term, Token: c.Token, Identity: c.Identity, Verify: c.Verify, Repair: c.Repair,
		Shard: c.LabelShard(), Shards: c.Shards, Own: c.Phase == rm.Prepare && c.Own,
	}
	if !c.Forgotten.IsZero() {
		body.ForgottenBelow, body.VerifiedRun = c.Forgotten.String(), c.VerifiedRun
	}
	if c.Phase == rm.Execute {
		body.executeFields = &executeFields{First: c.First, FirstBeganMs: c.FirstBeganMs, Opened: c.Opened}
	}
	if c.Phase.DoesWork() && !body.Own {
		body.workFields = &workFields{
			Count: len(c.Operations), Digest: hex.EncodeToString(c.Digest[:]),
			Execution: c.Execution, OnePhase: c.OnePhase, MayWait: c.MayWait, DecidedBy: c.DecidedBy,
		}
		if c.Phase == rm.Prepare {
			body.Executed = c.Executed
		}
	}
	return body
}

// withPayloads fills the empty list of operations in an encoded callBody. The digest covers the exact bytes of the
// payloads, and a JSON encoder would remove their white space.
func withPayloads(encoded []byte, payloads [][]byte) []byte {
	const list = `"operations":[` // cannot occur in a string, where quotes are escaped
	at := bytes.Index(encoded, []byte(list)) + len(list)
	size := len(encoded)
	for _, payload := range payloads {
		size += len(`{"payload":},`) + len(payload)
	}
	body := append(make([]byte, 0, size), encoded[:at]...)
	for i, payload := range payloads {
		if i > 0 {
			body = append(body, ',')
		}
		body = append(body, `{"payload":`...)
		body = append(body, payload...)
		body = append(body, '}')
	}
	return append(body, encoded[at:]...)
}
