package server

import (
	"encoding/base64"
	"time"
	"unicode/utf8"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	statuspb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
)

// A gRPC error is sent in headers. A client rejects headers that are too large, and then loses the status
// code too. The Java client accepts 8 KiB.
const (
	maxStatusBytes        = 6 << 10 // encoded message and details; leaves room for the other headers
	maxStatusMessageBytes = 1 << 10
	maxMetadataBytes      = 512 // per value
)

// statusGRPC is the gRPC equivalent of statusJSON. It includes as many details as fit in the headers, and
// never includes results.
func (p *problem) statusGRPC() error {
	s := &statuspb.Status{Code: int32(p.code.grpc), Message: cutText(p.err.Message, maxStatusMessageBytes)}
	metadata := p.metadata()
	for k, v := range metadata {
		metadata[k] = cutText(v, maxMetadataBytes)
	}
	info := &errdetails.ErrorInfo{Reason: string(p.err.Code), Domain: assentv1.ErrorDomain, Metadata: metadata}
	if !addDetail(s, info) {
		info.Metadata = nil
		addDetail(s, info)
	}
	if p.err.Hint != "" {
		addDetail(s, &errdetails.Help{Links: []*errdetails.Help_Link{{Description: metadata["hint"], Url: helpURL}}})
	}
	if ms := p.err.RetryAfterMs; ms > 0 {
		addDetail(s, &errdetails.RetryInfo{RetryDelay: durationpb.New(time.Duration(ms) * time.Millisecond)})
	}
	if p.txn != nil {
		t := transactionProto(p.txn)
		for _, b := range t.GetBranches() {
			takeData(b)
		}
		added := addDetail(s, t)
		if !added {
			t.Labels, t.Keys, t.LockedServices, t.KeysOmitted = nil, nil, nil, t.GetKeysOmitted() || len(t.GetKeys()) > 0
			added = addDetail(s, t)
		}
		if !added {
			t.Branches, t.WaitsFor = nil, nil // the outcome matters most
			addDetail(s, t)
		}
	}
	return status.ErrorProto(s)
}

// addDetail adds a detail if the status then still fits in maxStatusBytes, and reports whether it did.
func addDetail(s *statuspb.Status, m proto.Message) bool {
	detail, err := anypb.New(m)
	if err != nil {
		return false // the code and the message are what matters most
	}
	s.Details = append(s.Details, detail)
	if sentBytes(s) <= maxStatusBytes {
		return true
	}
	s.Details = s.Details[:len(s.Details)-1]
	return false
}

// sentBytes returns the size of a status in its two headers: the percent-encoded message, and the whole
// status in base64.
func sentBytes(s *statuspb.Status) int {
	n := base64.RawStdEncoding.EncodedLen(proto.Size(s))
	for _, b := range []byte(s.GetMessage()) {
		n++
		if b < ' ' || b > '~' || b == '%' {
			n += 2
		}
	}
	return n
}

// cutText returns s as valid UTF-8, truncated to at most limit bytes.
func cutText(s string, limit int) string {
	s = utf8Only(s)
	if len(s) <= limit {
		return s
	}
	const more = "…"
	cut := limit - len(more)
	for !utf8.RuneStart(s[cut]) {
		cut--
	}
	return s[:cut] + more
}
