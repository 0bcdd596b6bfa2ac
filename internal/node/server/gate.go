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

	"github.com/assent-tx/assent/internal/node/auth/access"
	"github.com/assent-tx/assent/internal/node/auth/login"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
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
	roles          access.Role // the caller needs one of these
	allowAnonymous bool        // no credential is required, but one that is sent is checked
	open           bool        // credentials are ignored
}

func needs(oneOf access.Role) rule { return rule{roles: oneOf} }

// The unnamed identities. An anonymous caller has no credential and no roles.
var (
	unchecked = &access.Identity{Roles: access.All()} // used when authentication is not required
	anonymous = &access.Identity{}
)

// caller describes the sender of a request.
type caller struct {
	*access.Identity
	method  string
	address string
	reason  string // the reason that an operator gave for the request
}

type callerKey struct{}

// callerOf returns the caller of a request, or an anonymous one if the request has not passed the gate.
func callerOf(ctx context.Context) *caller {
	if c, ok := ctx.Value(callerKey{}).(*caller); ok {
		return c
	}
	return &caller{Identity: anonymous}
}

// sender is the protocol-independent information about a request's sender.
type sender struct {
	header      func(name string) []string
	tls         *tls.ConnectionState // nil for a plaintext connection
	address     string
	connectedAt time.Time // set if tls is
}

// gate authenticates the caller, and checks its role and rate limit. Every route, page, RPC and stream
// passes it before the body is read. The returned context carries the caller for the guard.
func (s *Server) gate(ctx context.Context, m *method, v sender) (context.Context, error) {
	if m.rule.open {
		return ctx, nil
	}
	c := &caller{Identity: anonymous, method: m.name, address: v.address}
	identity, err := s.identify(ctx, v, m.rule)
	if err == nil {
		c.Identity = identity
		// While authentication is optional, the audit log shows which clients still send no credential.
		if identity != anonymous && s.logins.Identities != nil && (identity != unchecked || !m.rule.allowAnonymous) {
			s.audit.login(c)
		}
		err = m.rule.check(identity, m.name)
	}
	if err == nil && m.work == submission && !m.batch {
		err = s.rates.take(identity.Name, time.Now())
	}
	if err != nil {
		if wrongCluster := s.checkClusterID(v.header(rest.ClusterHeader)); wrongCluster != nil {
			return nil, wrongCluster // the credential may be valid for the intended cluster
		}
		return nil, s.audit.rejection(c, err)
	}
	if c.reason, err = operatorReason(v.header(rest.ReasonHeader)); err != nil {
		return nil, err
	}
	return context.WithValue(ctx, callerKey{}, c), nil
}

// identify authenticates the sender. A token takes precedence over a client certificate: if the token is
// invalid, the request fails even with a valid certificate.
func (s *Server) identify(ctx context.Context, v sender, r rule) (*access.Identity, error) {
	ids := s.logins.Identities
	if ids == nil {
		return unchecked, nil
	}
	if values := v.header("Authorization"); len(values) > 0 {
		scheme, token, _ := strings.Cut(values[0], " ")
		token = strings.TrimSpace(token)
		if len(values) > 1 || !strings.EqualFold(scheme, "Bearer") || token == "" {
			return nil, reason.New(reason.Unauthenticated, "send it once, as Authorization: Bearer TOKEN",
				"the Authorization header is not a single bearer token")
		}
		return ids.Token(ctx, token)
	}
	switch {
	case v.tls == nil || len(v.tls.PeerCertificates) == 0:
		if s.logins.Optional {
			return unchecked, nil
		}
		return anonymous, nil
	case len(v.tls.VerifiedChains) == 0:
		return nil, ids.Untrusted(v.tls.PeerCertificates[0])
	}
	identity, err := ids.Certificate(v.tls.PeerCertificates[0])
	if err == nil {
		s.recordExpiry(time.Now(), identity.Name, v)
	} else if v.outlivedCertificate(time.Now()) { // if the client has no renewed certificate, its retry gets 401
		err = reason.New(reason.NotReady, "retry on a new connection, with the renewed certificate",
			"the client certificate has expired since this connection was opened")
	}
	if err != nil && r.allowAnonymous {
		return anonymous, nil // a client withholds its token until it has identified the cluster
	}
	return identity, err
}

const roleHint = "add the role to this identity in the identities file, or use another identity"

func (r rule) check(identity *access.Identity, request string) error {
	switch {
	case r.open, r.allowAnonymous, identity.Has(r.roles):
		return nil
	case identity == anonymous:
		return reason.New(reason.Unauthenticated,
			"send Authorization: Bearer TOKEN (commands: --token-file or ASSENT_TOKEN_FILE), or a client certificate",
			"this coordinator requires authentication")
	}
	return reason.New(reason.PermissionDenied, roleHint, "%s needs the role %v, which %q does not have", request, r.roles, identity.Name)
}

func operatorReason(values []string) (string, error) {
	if len(values) == 0 {
		return "", nil
	}
	text, err := url.PathUnescape(values[0])
	hidden := func(r rune) bool { return unicode.IsControl(r) && !unicode.IsSpace(r) }
	if err != nil || len(values) > 1 || len(text) > wire.MaxReasonBytes || !utf8.ValidString(text) || strings.ContainsFunc(text, hidden) {
		return "", reason.InField(reason.New(reason.InvalidField, "send it once, in percent-encoded UTF-8",
			"it is not valid text of at most %d bytes", wire.MaxReasonBytes), rest.ReasonHeader)
	}
	return text, nil
}

// gated wraps a route or page with the gate.
func (s *Server) gated(m *method, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		begin := time.Now()
		ctx, err := s.gate(r.Context(), m, senderOf(r))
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
			s.writeError(w, r, &p)
		} else {
			s.rejectUpload(w, r, &p)
		}
	})
}
