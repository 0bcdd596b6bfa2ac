package nats

import (
	"context"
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
	case isUnreported(err):
		return nil
	case err != nil:
		return err
	case !rules.allows(subject):
		return publish.Refuse(publish.NotAuthorized, "%v", &deniedError{subject})
	}
	return nil
}

// errOtherServer means that the response came from a server other than the one to which the agent is connected. That
// can happen in older NATS clusters. The other server does not know the user's permissions. It reports either no
// permissions, or the permissions of its own link.
var errOtherServer = errors.New("another server responded")

// isUnreported reports whether an error from load means that the server cannot report permissions, as opposed to an
// outage. Servers before 2.10 do not respond to the request, and neither do servers without a system account.
func isUnreported(err error) bool {
	return errors.Is(err, nats.ErrNoResponders) || errors.Is(err, errOtherServer)
}

// userInfo is a server's reply on userInfoSubject.
type userInfo struct {
	Server struct {
		ID     string `json:"id"`
		Domain string `json:"domain"` // of JetStream
	} `json:"server"`
	Data *struct {
		Account     string `json:"account"`
		Permissions struct {
			Publish publishRules `json:"publish"`
		} `json:"permissions"`
	} `json:"data"`
}

func (u *userInfo) rules(serverID string) (publishRules, error) {
	switch {
	case u.Data == nil:
		return publishRules{}, errors.New("the response has no data")
	case u.Server.ID != serverID:
		return publishRules{}, errOtherServer
	}
	return u.Data.Permissions.Publish, nil
}

// describeUser asks the connected server about the agent's user.
func (c *client) describeUser(ctx context.Context) (info *userInfo, rules publishRules, err error) {
	err = c.call(ctx, userInfoSubject, func(ctx context.Context, s *session) (err error) {
		info, err = roundTrip(ctx, s, nats.Msg{Subject: userInfoSubject}, func(u *userInfo) bool { return u.Server.ID != "" })
		if err == nil {
			rules, err = info.rules(s.conn.ConnectedServerId())
		}
		return err
	})
	return info, rules, err
}

func (p *permissions) load(ctx context.Context) (publishRules, error) {
	_, rules, err := p.client.describeUser(ctx)
	if err != nil {
		return publishRules{}, fmt.Errorf("look up the user's permissions: %w", err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.rules, p.expires = rules, time.Now().Add(cacheLifetime)
	return p.rules, nil
}

// forget makes the next check load the rules.
func (p *permissions) forget() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.expires = time.Time{}
}
