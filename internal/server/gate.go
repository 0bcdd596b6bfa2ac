package server

import (
	"context"
	"crypto/tls"
	"net/http"
	"net/url"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/assent-tx/assent/internal/auth/access"
	"github.com/assent-tx/assent/internal/auth/login"
	"github.com/assent-tx/assent/internal/reason"
	"github.com/assent-tx/assent/internal/server/rest"
	"github.com/assent-tx/assent/internal/wire"
)

// Logins configures authentication and per-identity rate limits.
type Logins struct {
	Identities *login.Identities // nil disables authentication and allows everything
	// Optional gives full access to callers without a credential. It is for use while authentication is
	// being enabled on a running cluster.
	Optional bool
	// SubmitRate is how many transactions per second each identity may begin on this node; 0 means no limit.
	// SubmitBurst is how many it may begin at once; 0 means one second's worth.
	SubmitRate  float64
	SubmitBurst int
}

// rule specifies which callers may make a request. The zero rule denies all callers.
type rule struct {
	roles     access.Role // the caller needs one of these
	strangers bool        // no credential is required, but one that is sent is checked
	open      bool        // credentials are ignored
}

func needs(oneOf access.Role) rule { return rule{roles: oneOf} }

// The anonymous identities. A stranger has no credential and no roles.
var (
	unchecked = &access.Identity{Roles: access.All()} // used when authentication is not required
	stranger  = &access.Identity{}
)

// caller describes the sender of a request.
type caller struct {
	*access.Identity
	method  string
	address string
	reason  string // the reason that an operator gave for the request
}

type callerKey struct{}

// callerOf returns the caller of a request, or a stranger if the request has not passed the gate.
func callerOf(ctx context.Context) *caller {
	if c, ok := ctx.Value(callerKey{}).(*caller); ok {
		return c
	}
	return &caller{Identity: stranger}
}

// visit is the protocol-independent information about a request's sender.
type visit struct {
	header  func(name string) []string
	tls     *tls.ConnectionState // nil for a plaintext connection
	address string
}

// gate authenticates the caller, and checks its role and rate limit. Every route, page, RPC and stream
// passes it before the body is read. The returned context carries the caller for the guard.
func (s *Server) gate(ctx context.Context, m *method, v visit) (context.Context, error) {
	if m.rule.open {
		return ctx, nil
	}
	c := &caller{Identity: stranger, method: m.name, address: v.address}
	who, err := s.identify(ctx, v, m.rule)
	if err == nil {
		c.Identity = who
		// While authentication is optional, the audit log shows which clients still send no credential.
		if who != stranger && s.logins.Identities != nil && (who != unchecked || !m.rule.strangers) {
			s.trail.login(c)
		}
		err = m.rule.check(who, m.name)
	}
	if err == nil && m.work == submission {
		err = s.rates.take(who.Name, time.Now())
	}
	if err != nil {
		if lost := s.checkAddressee(v.header(rest.ClusterHeader)); lost != nil {
			return nil, lost // the credential may be valid for the intended cluster
		}
		return nil, s.trail.refusal(c, err)
	}
	if c.reason, err = operatorReason(v.header(rest.ReasonHeader)); err != nil {
		return nil, err
	}
	return context.WithValue(ctx, callerKey{}, c), nil
}

// identify authenticates the sender. A token takes precedence over a client certificate: if the token is
// invalid, the request fails even with a valid certificate.
func (s *Server) identify(ctx context.Context, v visit, r rule) (*access.Identity, error) {
	ids := s.logins.Identities
	if ids == nil {
		return unchecked, nil
	}
	if given := v.header("Authorization"); len(given) > 0 {
		scheme, token, _ := strings.Cut(given[0], " ")
		if token = strings.TrimSpace(token); len(given) > 1 || !strings.EqualFold(scheme, "Bearer") || token == "" {
			return nil, reason.New(reason.Unauthenticated, "send it once, as Authorization: Bearer TOKEN", "the Authorization header is not a single bearer token")
		}
		return ids.Token(ctx, token)
	}
	switch {
	case v.tls == nil || len(v.tls.PeerCertificates) == 0:
		if s.logins.Optional {
			return unchecked, nil
		}
		return stranger, nil
	case len(v.tls.VerifiedChains) == 0:
		return nil, ids.Untrusted(v.tls.PeerCertificates[0])
	}
	who, err := ids.Certificate(v.tls.PeerCertificates[0])
	if err != nil && r.strangers {
		return stranger, nil // a client withholds its token until it has identified the cluster
	}
	return who, err
}

const roleHint = "add the role to this identity in the identities file, or use another identity"

func (r rule) check(who *access.Identity, request string) error {
	switch {
	case r.open, r.strangers, who.Has(r.roles):
		return nil
	case who == stranger:
		return reason.New(reason.Unauthenticated, "send Authorization: Bearer TOKEN (commands: --token-file or ASSENT_TOKEN_FILE), or a client certificate", "this coordinator requires authentication")
	}
	return reason.New(reason.PermissionDenied, roleHint, "%s needs the role %v, which %q does not have", request, r.roles, who.Name)
}

func operatorReason(given []string) (string, error) {
	if len(given) == 0 {
		return "", nil
	}
	text, err := url.PathUnescape(given[0])
	hidden := func(r rune) bool { return unicode.IsControl(r) && !unicode.IsSpace(r) }
	if err != nil || len(given) > 1 || len(text) > wire.MaxReasonBytes || !utf8.ValidString(text) || strings.ContainsFunc(text, hidden) {
		return "", reason.InField(reason.New(reason.InvalidField, "send it once, in percent-encoded UTF-8", "it is not valid text of at most %d bytes", wire.MaxReasonBytes), rest.ReasonHeader)
	}
	return text, nil
}

// gated wraps a route or page with the gate.
func (s *Server) gated(m *method, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		begin := time.Now()
		ctx, err := s.gate(r.Context(), m, visit{header: r.Header.Values, tls: r.TLS, address: r.RemoteAddr})
		if err == nil {
			next.ServeHTTP(w, r.WithContext(ctx))
			return
		}
		p := problemOf(err)
		s.meters.of("rest", m.name).done(begin, &p)
		if p.err.Code == reason.Unauthenticated {
			w.Header().Set("WWW-Authenticate", `Bearer realm="assent"`)
		}
		// Keep the connection open if there is no body to drain,
		// or if the client will retry soon.
		if r.ContentLength == 0 || p.err.Code == reason.RateLimited {
			s.refuse(w, r, &p)
		} else {
			s.refuseUpload(w, r, &p)
		}
	})
}
