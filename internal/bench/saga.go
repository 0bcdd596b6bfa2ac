package bench

import (
	"context"
	"net/http"
	"slices"
	"strings"
)

// This file has the parts specific to sagas, which execute one action at each service in sequence.

// actionName is the one action of every service.
const actionName = "book"

// actionResult is the result of an action. The coordinator logs it for a possible compensation.
var actionResult = []byte(`{"booking":"b-0000000001"}`)

// registerAction registers a service with a compensatable action. url receives all of its calls.
func (b *run) registerAction(ctx context.Context, name, url string, inFlight int) error {
	return b.putService(ctx, name, inFlight, "actions", map[string]any{actionName: map[string]string{"do": url, "undo": url}})
}

// sagaCalls returns the calls that the coordinator makes for one saga. The metadata that a prepare has in
// its body is sent in headers.
func sagaCalls(cfg *Config) []bareCall {
	do := bareCall{body: `"` + strings.Repeat("x", cfg.Payload) + `"`, header: http.Header{
		"Content-Type":       jsonType,
		"Idempotency-Key":    {"01a20917-6642-7b1d-9424-f813609991db/1/do"},
		"Assent-Transaction": {"01a20917-6642-7b1d-9424-f813609991db"},
		"Assent-Branch":      {"1"},
		"Assent-Service":     {service(0)},
		"Assent-Action":      {actionName},
		"Assent-Cluster":     {"3f9a60d2c1b84e7f9a0c5d1e2b3f4a5b"},
		"Assent-Token":       {"00000001-0000000000000001-0000000000000001"},
		"Assent-Term":        {"1"},
		"Assent-Attempt":     {"1"},
		"Assent-Shard":       {"0"},
		"Assent-Shards":      {"1"},
	}}
	return slices.Repeat([]bareCall{do}, cfg.Branches)
}
