// Package trace propagates the W3C trace context of a client's request to participants.
//
//	traceparent, tracestate --> Of --> one string in the transaction's record --> Split --> each call
//
// The record stores both headers in one field, separated by a space. Older versions send the whole field
// as traceparent, which services then drop, as the standard requires. In a mixed-version cluster, a
// transaction with a tracestate may therefore be missing from traces.
package trace

import (
	"slices"
	"strings"
)

// Limits from the standard, in bytes unless noted otherwise.
const (
	maxMembers    = 32 // list members; a tracestate with more is dropped
	maxKeyBytes   = 256
	maxValueBytes = 256
	maxStateBytes = 512 // the most that is propagated
	largeMember   = 128 // longer members are dropped first
	parentBytes   = 55
)

// Of combines a request's traceparent and tracestate headers into the form that a transaction stores.
// Malformed values are dropped, as the standard requires. Without a valid traceparent it returns "".
func Of(parents, states []string) string {
	if len(parents) != 1 {
		return ""
	}
	parent := asVersion00(parents[0])
	if parent == "" {
		return ""
	}
	if state := normalizeState(strings.Join(states, ",")); state != "" {
		return parent + " " + state
	}
	return parent
}

// asVersion00 returns a traceparent in the only version that this package knows, or "" if it is invalid.
// A later version may append fields and define more flags. The standard says to keep its ids and
// its sampled flag, and to drop the rest.
func asVersion00(header string) string {
	known, rest := header[:min(len(header), parentBytes)], header[min(len(header), parentBytes):]
	switch {
	case !isParent(known), rest != "" && (known[:2] == "00" || rest[0] != '-'):
		return ""
	case known[:2] == "00":
		return known
	case strings.Contains("13579bdf", known[parentBytes-1:]): // the lowest bit of the flags
		return "00" + known[2:parentBytes-2] + "01"
	}
	return "00" + known[2:parentBytes-2] + "00"
}

// Split is the inverse of Of.
func Split(kept string) (parent, state string) {
	parent, state, _ = strings.Cut(kept, " ")
	return parent, state
}

func isParent(s string) bool {
	if len(s) != parentBytes || s[2] != '-' || s[35] != '-' || s[52] != '-' || s[:2] == "ff" {
		return false
	}
	for i := range len(s) {
		if i != 2 && i != 35 && i != 52 && !strings.Contains("0123456789abcdef", s[i:i+1]) {
			return false
		}
	}
	return strings.Trim(s[3:35], "0") != "" && strings.Trim(s[36:52], "0") != ""
}

// normalizeState returns a tracestate in the form to propagate, or "" if it is malformed.
func normalizeState(state string) string {
	var members, keys []string
	for m := range strings.SplitSeq(state, ",") {
		m = strings.Trim(m, " \t")
		if m == "" {
			continue
		}
		key, value, _ := strings.Cut(m, "=")
		if !isKey(key) || !isValue(value) {
			return ""
		}
		if slices.Contains(keys, key) {
			continue // the first occurrence is the most recent
		}
		if len(members) == maxMembers {
			return ""
		}
		members, keys = append(members, m), append(keys, key)
	}
	for len(strings.Join(members, ",")) > maxStateBytes {
		out := len(members) - 1
		for i, m := range members {
			if len(m) > largeMember {
				out = i
			}
		}
		members = slices.Delete(members, out, out+1)
	}
	return strings.Join(members, ",")
}

func isKey(s string) bool {
	if s == "" || len(s) > maxKeyBytes || strings.ContainsAny(s[:1], "_-*/@") {
		return false
	}
	return strings.Trim(s, "abcdefghijklmnopqrstuvwxyz0123456789_-*/@") == ""
}

func isValue(s string) bool {
	if s == "" || len(s) > maxValueBytes {
		return false
	}
	for i := range len(s) {
		if s[i] < ' ' || s[i] > '~' || s[i] == '=' {
			return false
		}
	}
	return true
}
