package nats

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/assent-tx/assent/internal/agent/publish"
)

// userInfoSubject is where a server reports the caller's own permissions.
const userInfoSubject = "$SYS.REQ.USER.INFO"

// permissions knows the subjects to which the agent may publish.
type permissions struct {
	client *client

	mu      sync.Mutex
	rules   publishRules
	expires time.Time
}

type publishRules struct {
	Allow []string `json:"allow"` // empty means all subjects
	Deny  []string `json:"deny"`
}

func (r publishRules) allows(subject string) bool {
	return (len(r.Allow) == 0 || matchesAny(r.Allow, subject)) && !matchesAny(r.Deny, subject)
}

// check returns a refusal if the agent may not publish to the subject.
func (p *permissions) check(ctx context.Context, subject string) error {
	p.mu.Lock()
	rules, now := p.rules, time.Now()
	expired := now.After(p.expires)
	if expired { // concurrent callers keep using the old rules
		p.expires = now.Add(cacheLifetime)
	}
	p.mu.Unlock()
	if !expired && rules.allows(subject) {
		return nil
	}
	rules, err := p.load(ctx)
	switch {
	case errors.Is(err, nats.ErrNoResponders): // a server before 2.10, or without a system account
		return nil
	case err != nil:
		return err
	case !rules.allows(subject):
		return publish.Refuse(publish.NotAuthorized, "%v", &deniedError{subject})
	}
	return nil
}

func (p *permissions) load(ctx context.Context) (publishRules, error) {
	var response struct {
		Data *struct {
			Permissions struct {
				Publish publishRules `json:"publish"`
			} `json:"permissions"`
		} `json:"data"`
	}
	err := p.client.call(ctx, userInfoSubject, func(ctx context.Context, s *session) error {
		m, err := s.conn.RequestWithContext(ctx, userInfoSubject, nil)
		if err == nil && (json.Unmarshal(m.Data, &response) != nil || response.Data == nil) {
			err = fmt.Errorf("unexpected response %.200q", m.Data)
		}
		return err
	})
	if err != nil {
		return publishRules{}, fmt.Errorf("look up the user's permissions: %w", err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.rules, p.expires = response.Data.Permissions.Publish, time.Now().Add(cacheLifetime)
	return p.rules, nil
}

// forget makes the next check load the rules.
func (p *permissions) forget() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.expires = time.Time{}
}
