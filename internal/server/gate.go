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

	"github.com/assent-tx/assent/internal/access"
	"github.com/assent-tx/assent/internal/login"
	"github.com/assent-tx/assent/internal/reason"
	"github.com/assent-tx/assent/internal/rest"
	"github.com/assent-tx/assent/internal/wire"
)

// Logins says who may call.
type Logins struct {
	Identities *login.Identities // nil: no logins, and everybody may do everything
	Optional   bool              // who has no credential may do everything, too: while a cluster is being protected
	// SubmitRate is how many transactions a second each identity may begin here, SubmitBurst how many
	// at once. Zero: no limit, and those of one second.
	SubmitRate  float64
	SubmitBurst int
}

// rule says who may make a request. The zero rule lets nobody in.
type rule struct {
	roles     access.Role // one of them is needed
	strangers bool        // no credential is needed, but one that is sent counts
	open      bool        // credentials are not looked at
}

func needs(oneOf access.Role) rule { return rule{roles: oneOf} }

// The identities without a name.
var (
	unchecked = &access.Identity{Roles: access.All()} // where no login is required
	stranger  = &access.Identity{}
)

// caller is who makes a request.
type caller struct {
	*access.Identity
	method  string
	address string
	reason  string // an operator's
}

type callerKey struct{}

// callerOf a request that has not passed the gate is a stranger.
func callerOf(ctx context.Context) *caller {
	if c, ok := ctx.Value(callerKey{}).(*caller); ok {
		return c
	}
	return &caller{Identity: stranger}
}

// visit is what is known of a request's sender, whichever way it came.
type visit struct {
	header  func(name string) []string
	tls     *tls.ConnectionState // nil: plain
	address string
}

// gate is what every route, page, RPC and stream passes before its body is read. It returns
// the context by which the guard knows the caller.
func (s *Server) gate(ctx context.Context, m *method, v visit) (context.Context, error) {
	if m.rule.open {
		return ctx, nil
	}
	c := &caller{Identity: stranger, method: m.name, address: v.address}
	who, err := s.identify(ctx, v, m.rule)
	if err == nil {
		c.Identity = who
		// While logins are optional, the trail shows who still calls without one.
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
			return nil, lost // the credential may be good where it was meant to go
		}
		return nil, s.trail.refusal(c, err)
	}
	if c.reason, err = operatorReason(v.header(rest.ReasonHeader)); err != nil {
		return nil, err
	}
	return context.WithValue(ctx, callerKey{}, c), nil
}

// identify goes by the token if there is one: a wrong one is never made up for by a certificate.
func (s *Server) identify(ctx context.Context, v visit, r rule) (*access.Identity, error) {
	ids := s.logins.Identities
	if ids == nil {
		return unchecked, nil
	}
	if given := v.header("Authorization"); len(given) > 0 {
		scheme, token, _ := strings.Cut(given[0], " ")
		if token = strings.TrimSpace(token); len(given) > 1 || !strings.EqualFold(scheme, "Bearer") || token == "" {
			return nil, reason.New(reason.Unauthenticated, "send it once, as Authorization: Bearer TOKEN", "the Authorization header is not one bearer token")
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
		return stranger, nil // a client holds its token back until it knows the cluster
	}
	return who, err
}

const roleHint = "add the role to this identity in the identities file, or use another identity"

func (r rule) check(who *access.Identity, request string) error {
	switch {
	case r.open, r.strangers, who.Has(r.roles):
		return nil
	case who == stranger:
		return reason.New(reason.Unauthenticated, "send Authorization: Bearer TOKEN (commands: --token-file or ASSENT_TOKEN_FILE), or a client certificate", "this coordinator requires a login")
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
		return "", reason.InField(reason.New(reason.InvalidField, "send it once, in percent-encoded UTF-8", "it is not a text of at most %d bytes", wire.MaxReasonBytes), rest.ReasonHeader)
	}
	return text, nil
}

// gated puts the gate in front of a route or a page.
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
		if r.ContentLength == 0 || p.err.Code == reason.RateLimited { // who comes back soon keeps the connection
			s.refuse(w, r, &p)
		} else {
			s.refuseUpload(w, r, &p)
		}
	})
}
