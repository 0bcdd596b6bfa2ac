//go:build integration

package contract

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

const modelIdentity = "model-identity"

// fullTarget is like modelTarget, with the features that only programs declare.
func fullTarget(t *testing.T, bug string) Target {
	target := modelTarget(t, bug)
	target.Identity, target.Incarnations, target.OneCluster = modelIdentity, true, true
	target.Throw, target.Violate, target.Conflict = payload("throw"), payload("violate"), payload("conflict")
	target.Swallow, target.Commit, target.Invalid = payload("swallow"), payload("commit"), []json.RawMessage{[]byte(`7`)}
	target.Slow = func(marker string, d time.Duration) json.RawMessage {
		if bug == "fills its pool" {
			time.Sleep(10 * time.Millisecond) // as on a busy machine, the first prepares get a head start
		}
		return fmt.Appendf(nil, `{"do":"slow","marker":%q,"wait":%d}`, marker, d)
	}
	target.Echo = func(marker, data string) json.RawMessage {
		return fmt.Appendf(nil, `{"do":"echo","marker":%q,"data":%s}`, marker, data)
	}
	base, restart := target.BaseURL, target.Restart
	target.Restart = func(ctx context.Context) (_ string, err error) {
		base, err = restart(ctx)
		return base, err
	}
	target.Copy = func(context.Context) (map[string]string, error) {
		urls := map[string]string{}
		for phase := range phases {
			urls[phase] = base + "/copy/" + phase
		}
		return urls, nil
	}
	return target
}

// Each planted fault fails the case that states the requirement, and each of these cases fails for some fault.
func TestHandlerAndFenceCasesDetectFaults(t *testing.T) {
	t.Parallel()
	faults := [][2]string{
		{"digests its own encoding", "the digest covers a payload as it is spelled"},
		{"rounds numbers", "huge integers keep their digits"},
		{"drops NUL", "escapes and non-ASCII text keep their meaning"},
		{"limits bodies to 100 KB", "a large prepare gets a vote"},
		{"returns results of any size", "a large prepare gets a vote"},
		{"drops large results silently", "a large prepare gets a vote"},
		{"fails instead of refusing", "an invalid payload gets a no vote"},
		{"refuses instead of failing", "a failure is not a vote"},
		{"fails instead of refusing", "a violated constraint gets a final no vote"},
		{"does not store retryable", "a conflict gets a retryable no vote"},
		{"votes yes for lost work", "a hidden SQL error does not lose a yes vote"},
		{"lets the work commit", "an operation cannot commit by itself"},
		{"cancels work at a hang-up", "work continues when the coordinator hangs up"},
		{"overwrites a tombstone after slow work", "a rollback during slow work is final"},
		{"fills its pool", "a commit is served while slow work fills the pool"},
		{"ignores the identity", "calls for other data are rejected"},
		{"echoes the identity only in votes", "the identity is echoed always or never"},
		{"echoes another identity", "the identity is echoed always or never"},
		{"serves any cluster", "calls of another cluster are rejected"},
		{"forgets the incarnation at restart", "an older incarnation is rejected, also after a restart"},
		{"keeps the first incarnation", "a newer incarnation replaces the older"},
		{"keeps records in each copy", "a second copy finishes the branches of the first"},
		{"keeps records in each copy", "duplicates at two copies execute once"},
		{"orders branches as text", "the listing is paged in order"},
		{"ignores the limit", "the listing is paged in order"},
	}
	for _, c := range slices.Concat(handlerCases, fenceCases) {
		if !slices.ContainsFunc(faults, func(f [2]string) bool { return f[1] == c.name }) {
			t.Errorf("no fault fails %q", c.name)
		}
	}
	for _, f := range faults {
		t.Run(f[0], func(t *testing.T) {
			t.Parallel()
			target := fullTarget(t, f[0])
			if f[0] == "cancels work at a hang-up" {
				target.StepTimeout = 2 * time.Second // the case retries for this long
			}
			if failed := failingOf([]branchCase{{name: f[1]}}, target); len(failed) == 0 {
				t.Errorf("it passes %q", f[1])
			}
		})
	}
}

// guard checks whom a call is from and for, takes a connection from the pool, and performs slow work.
func (m *model) guard(ctx context.Context, c *modelCall, phase string, size int) modelAnswer {
	switch {
	case c.Identity != "" && c.Identity != modelIdentity && m.bug != "ignores the identity",
		c.Cluster != DefaultCluster && m.bug != "serves any cluster":
		return modelAnswer{http.StatusMisdirectedRequest, nil}
	case !m.current(c):
		return modelAnswer{http.StatusPreconditionFailed, nil}
	case size > 100_000 && m.bug == "limits bodies to 100 KB":
		return modelAnswer{http.StatusRequestEntityTooLarge, nil}
	}
	// A real pool might not be full yet when the commit arrives, so the commit always waits for a connection.
	if m.bug == "fills its pool" && phase == "commit" {
		select {
		case <-m.released:
		case <-ctx.Done():
		}
	}
	var work struct{ Wait time.Duration }
	if phase == "prepare" && len(c.Operations) > 0 {
		_ = json.Unmarshal(c.Operations[0].Payload, &work) // only slow payloads wait
	}
	key := fmt.Sprintf("%s/%d", c.Transaction, c.Branch)
	m.mu.Lock()
	recorded := m.rows[key] != nil
	m.mu.Unlock()
	if work.Wait > 0 && !recorded {
		if m.bug == "cancels work at a hang-up" {
			<-ctx.Done() // a timer for the work could fire first if the process stalls
			return modelAnswer{http.StatusServiceUnavailable, nil}
		}
		time.Sleep(work.Wait)
		select {
		case m.released <- struct{}{}:
			time.Sleep(50 * time.Millisecond) // lets the commit respond first
		default:
		}
	}
	if work.Wait > 0 && m.bug == "overwrites a tombstone after slow work" {
		m.mu.Lock()
		delete(m.rows, key)
		m.mu.Unlock()
	}
	return m.response(c, phase)
}

// current records the call's incarnation, and reports whether it is the highest.
func (m *model) current(c *modelCall) bool {
	incarnation, _, has := strings.Cut(c.Token, "-")
	m.mu.Lock()
	defer m.mu.Unlock()
	if has && (m.incarnation == "" || m.bug != "keeps the first incarnation") {
		m.incarnation = max(m.incarnation, incarnation)
	}
	return !has || incarnation >= m.incarnation
}

func noVote(retryable bool) modelAnswer {
	return modelAnswer{200, map[string]any{"vote": "no", "retryable": retryable}}
}

// misbehave ends a prepare whose payload is invalid, fails, or tampers with its local transaction.
func (m *model) misbehave(key string, row *modelRow, op, marker string) modelAnswer {
	switch {
	case op == "throw" && m.bug != "refuses instead of failing", m.bug == "fails instead of refusing":
		delete(m.rows, key)
		return modelAnswer{http.StatusInternalServerError, nil}
	case m.bug == "votes yes for lost work":
		return vote("yes", nil)
	case m.bug == "lets the work commit":
		m.counts[marker]++
	}
	row.state, row.retryable = "refused", op == "conflict" && m.bug != "does not store retryable"
	return noVote(op == "conflict")
}

func reencoded(payload json.RawMessage) json.RawMessage {
	var value any
	if err := json.Unmarshal(payload, &value); err != nil {
		panic(err)
	}
	text, err := json.Marshal(value)
	if err != nil {
		panic(err)
	}
	return text
}

func (m *model) asDigested(payloads []json.RawMessage) []json.RawMessage {
	if m.bug != "digests its own encoding" {
		return payloads
	}
	var encoded []json.RawMessage
	for _, p := range payloads {
		encoded = append(encoded, reencoded(p))
	}
	return encoded
}

func (m *model) echo(payload json.RawMessage) []json.RawMessage {
	switch {
	case len(payload) > 10_000 && m.bug == "drops large results silently":
		return nil
	case len(payload) > 10_000 && m.bug != "returns results of any size":
		return []json.RawMessage{nil} // see vote
	case m.bug == "rounds numbers":
		payload = reencoded(payload)
	case m.bug == "drops NUL":
		payload = bytes.ReplaceAll(payload, []byte(`\u0000`), nil)
	}
	return []json.RawMessage{payload}
}

func (m *model) list(query url.Values) modelAnswer {
	m.mu.Lock()
	defer m.mu.Unlock()
	order := func(a, b string) int {
		if m.bug == "orders branches as text" {
			return cmp.Compare(a, b)
		}
		return cmp.Or(cmp.Compare(path.Dir(a), path.Dir(b)), cmp.Compare(len(a), len(b)), cmp.Compare(a, b))
	}
	var keys []string
	for key, row := range m.rows {
		if (row.state == "prepared" && m.bug != "lists nothing" || m.bug == "lists what has ended") && order(key, query.Get("after")) > 0 {
			keys = append(keys, key)
		}
	}
	slices.SortFunc(keys, order)
	page := map[string]any{}
	if limit, _ := strconv.Atoi(query.Get("limit")); limit > 0 && len(keys) > limit && m.bug != "ignores the limit" {
		keys, page["next"] = keys[:limit], keys[limit-1]
	}
	var branches []map[string]any
	for _, key := range keys {
		b := map[string]any{"transaction": path.Dir(key), "branch": json.Number(path.Base(key))}
		if m.bug != "lists no cluster" {
			b["cluster"] = m.rows[key].cluster
		}
		branches = append(branches, b)
	}
	page["branches"] = branches
	return modelAnswer{200, page}
}
