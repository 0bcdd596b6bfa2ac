package remote

import (
	"encoding/hex"
	"encoding/json"
	"encoding/json/jsontext"
	"strconv"

	"github.com/assent-tx/assent/internal/node/rm"
)

// encode returns the request body of a call.
func encode(c *rm.Call) []byte {
	switch {
	case c.Phase.IsAction():
		return actionBody(c)
	case c.Phase == rm.List:
		return nil
	}
	return appendCall(make([]byte, 0, callSize(c)), c)
}

// appendCall appends the JSON body of a call of the participant contract. Encoding a tagged struct instead would
// cost a node 4% more CPU time when its calls are batched.
func appendCall(dst []byte, c *rm.Call) []byte {
	dst = append(dst, `{"transaction":"`...)
	dst = c.Txn.Append(dst)
	dst = append(dst, `","cluster":"`...)
	dst = append(dst, c.Cluster...) // hexadecimal digits
	dst = append(dst, `","branch":`...)
	dst = strconv.AppendUint(dst, uint64(c.Branch), 10)
	dst = append(dst, `,"service":`...)
	dst = appendString(dst, c.Service)
	dst = append(dst, `,"phase":"`...)
	dst = append(dst, c.Phase.String()...)
	dst = append(dst, `","attempt":`...)
	dst = strconv.AppendUint(dst, uint64(c.Attempt), 10)
	dst = append(dst, `,"term":`...)
	dst = strconv.AppendUint(dst, c.Term, 10)
	dst = append(dst, `,"token":`...)
	dst = appendString(dst, c.Token)
	if c.Identity != "" {
		dst = append(dst, `,"identity":`...)
		dst = appendString(dst, c.Identity)
	}
	if !c.Forgotten.IsZero() {
		dst = append(dst, `,"forgotten_below":"`...)
		dst = c.Forgotten.Append(dst)
		dst = append(dst, '"')
		if c.VerifiedRun != "" {
			dst = appendString(append(dst, `,"verified_run":`...), c.VerifiedRun)
		}
	}
	if c.Verify != nil {
		dst = appendRare(append(dst, `,"verify":`...), c.Verify)
	}
	if c.Repair != nil {
		dst = appendRare(append(dst, `,"repair":`...), c.Repair)
	}
	dst = append(dst, `,"shard":`...)
	dst = strconv.AppendUint(dst, uint64(c.LabelShard()), 10)
	dst = append(dst, `,"shards":`...)
	dst = strconv.AppendUint(dst, uint64(c.Shards), 10)
	if c.Phase == rm.Execute {
		dst = append(dst, `,"first":`...)
		dst = strconv.AppendUint(dst, uint64(c.First), 10)
		if c.FirstBeganMs != 0 {
			dst = append(dst, `,"first_began_ms":`...)
			dst = strconv.AppendUint(dst, c.FirstBeganMs, 10)
		}
		if c.Opened {
			dst = append(dst, `,"opened":true`...)
		}
	}
	if c.Phase == rm.Prepare && c.Own {
		return append(dst, `,"own":true}`...)
	}
	if c.Phase.DoesWork() {
		dst = append(dst, `,"operations":[`...)
		for i, payload := range c.Operations {
			if i > 0 {
				dst = append(dst, ',')
			}
			dst = append(dst, `{"payload":`...)
			dst = append(dst, payload...) // verbatim, because the digest covers these bytes
			dst = append(dst, '}')
		}
		dst = append(dst, `],"count":`...)
		dst = strconv.AppendInt(dst, int64(len(c.Operations)), 10)
		dst = append(dst, `,"digest":"`...)
		dst = hex.AppendEncode(dst, c.Digest[:])
		dst = append(dst, '"')
		if c.Phase == rm.Prepare && c.Executed > 0 {
			dst = append(dst, `,"executed":`...)
			dst = strconv.AppendUint(dst, uint64(c.Executed), 10)
		}
		if c.Execution != "" {
			dst = append(dst, `,"execution":`...)
			dst = appendString(dst, c.Execution)
		}
		if c.OnePhase {
			dst = append(dst, `,"one_phase":true`...)
		}
		if c.MayWait {
			dst = append(dst, `,"may_wait":true`...)
		}
		if c.DecidedBy != "" {
			dst = appendString(append(dst, `,"decided_by":`...), c.DecidedBy)
		}
	}
	return append(dst, '}')
}

// callSize returns an upper bound on the length of appendCall's result, assuming that nothing is escaped.
func callSize(c *rm.Call) int {
	n := 385 + len(c.Service) + len(c.Token) + len(c.Identity)
	if c.Phase.DoesWork() {
		n += 256 + len(`,"decided_by":""`) + len(c.DecidedBy)
		for _, payload := range c.Operations {
			n += len(payload) + len(`{"payload":},`)
		}
	}
	return n
}

// appendString appends s as a JSON string. Bytes that are not UTF-8 become U+FFFD.
func appendString(dst []byte, s string) []byte {
	dst, _ = jsontext.AppendQuote(dst, s) // the error only reports such bytes
	return dst
}

// appendRare appends a value that few calls have.
func appendRare(dst []byte, value any) []byte {
	encoded, _ := json.Marshal(value) //nolint:errchkjson // strings, numbers and booleans cannot fail
	return append(dst, encoded...)
}
