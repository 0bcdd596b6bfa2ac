package remote

import (
	"encoding/hex"
	"strconv"
	"unicode/utf8"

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

// appendCall appends the JSON body of a call of the participant contract.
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
		dst = appendVerify(dst, c.Verify)
	}
	if c.Repair != nil {
		dst = appendRepair(dst, c)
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

const hexDigits = "0123456789abcdef"

// appendString appends s as a JSON string; bytes that are not UTF-8 become U+FFFD.
func appendString(dst []byte, s string) []byte {
	dst = append(dst, '"')
	for i := 0; i < len(s); {
		b := s[i]
		switch {
		case b == '"' || b == '\\':
			dst = append(dst, '\\', b)
		case b < 0x20:
			dst = append(dst, '\\', 'u', '0', '0', hexDigits[b>>4], hexDigits[b&15])
		case b < utf8.RuneSelf:
			dst = append(dst, b)
		default:
			r, size := utf8.DecodeRuneInString(s[i:])
			dst = utf8.AppendRune(dst, r)
			i += size
			continue
		}
		i++
	}
	return append(dst, '"')
}
