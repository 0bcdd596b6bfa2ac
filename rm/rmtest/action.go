package rmtest

import (
	"context"
	"encoding/json"
	"net/http"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/conformance/contract"
)

// ActionTarget is the action under test. Service, BaseURL, Action, Succeed and Effects are required.
type ActionTarget struct {
	Service string // the service's name, sent in every call
	// BaseURL is the URL under which the service serves /actions/NAME/do and, optionally, /undo and
	// /validate.
	BaseURL string
	Action  string       // the action's name
	Client  *http.Client // optional
	Cluster string       // optional: the calling coordinator cluster, 32 hexadecimal digits
	Key     string       // optional: its key, whsec_…; calls are signed with it, and others must be rejected

	// Succeed builds a payload that has one effect, counted under marker.
	Succeed func(marker string) json.RawMessage
	// Refuse builds a payload that do refuses, but that would otherwise have an effect under marker. It is
	// optional.
	Refuse func(marker string) json.RawMessage
	// Invalid builds a payload that validation refuses. Leave it nil if the action has no validation.
	Invalid func(marker string) json.RawMessage
	// Effects counts the effects under marker that have not been undone; for a queue, the copies of the
	// message that a consumer receives. It must include the effects of every call that has returned.
	Effects func(ctx context.Context, marker string) (int, error)

	// Restart kills the service without warning, starts it again on the same data, and returns its base
	// URL. It is optional, but without it durability is not tested.
	Restart func(ctx context.Context) (baseURL string, err error)

	// Undo means that the action is registered with undo and tombstone. Otherwise it is called as an action
	// after the commit.
	Undo bool
	// AtLeastOnce means that a repeated call may take effect again. It implies NoForget, and excludes Undo.
	AtLeastOnce bool
	NoForget    bool // it ignores the watermark in Assent-Forgotten-Below

	StepTimeout time.Duration // bounds one call; default: 10s
}

// RunActions tests the effects of an action, each case as a subtest.
func RunActions(t *testing.T, target ActionTarget) {
	t.Helper()
	switch {
	case target.Service == "" || target.BaseURL == "" || target.Action == "" || target.Succeed == nil || target.Effects == nil:
		t.Fatal("rmtest: Service, BaseURL, Action, Succeed and Effects are required")
	case target.Undo && target.AtLeastOnce:
		t.Fatal("rmtest: an action with Undo must take effect at most once")
	}
	s := contract.New(&contract.Target{
		Service: target.Service, BaseURL: target.BaseURL, Client: target.Client, Cluster: target.Cluster, Key: target.Key,
		Effects: target.Effects, Restart: target.Restart, NoForget: target.NoForget, StepTimeout: target.StepTimeout,
		Action: contract.Action{
			Name: target.Action, Succeed: target.Succeed, Refuse: target.Refuse, Invalid: target.Invalid,
			Undo: target.Undo, AtLeastOnce: target.AtLeastOnce,
		},
	})
	run(t, s, s.ActionCases(), target.Key)
}
