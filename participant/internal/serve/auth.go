package serve

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/assent-tx/assent/internal/protocol/signature"
	"github.com/assent-tx/assent/internal/text/input"
)

// Trust has the fields of participant.Trust, which documents them.
type Trust struct {
	Keys        []string
	KeysFile    string
	KeysFunc    func() []string
	CallerNames []string
	Unsigned    bool
}

const (
	keyFileVariable = "ASSENT_SERVICE_KEY_FILE"

	// maxClockOffset bounds how far a signature's timestamp may differ from this process's clock, in a call that begins
	// work. Calls that end work or follow a commit are accepted with any timestamp, so that clock skew cannot leave a
	// transaction in doubt.
	maxClockOffset    = time.Hour
	denialLogInterval = time.Minute // rate limit, so that unauthenticated callers cannot flood the log
)

// Authenticator authenticates calls. Its checks write the error response and return false if they reject a call.
type Authenticator struct {
	keys     func() []signature.Key // nil if calls need no signature
	names    []string
	unsigned bool
	log      *slog.Logger

	warned sync.Once
	denied atomic.Pointer[time.Time] // when a denial was last logged
}

// NewAuthenticator fails if the keys cannot be read.
func NewAuthenticator(service string, t Trust, log *slog.Logger) (*Authenticator, error) {
	d := &Authenticator{names: slices.Clone(t.CallerNames), unsigned: t.Unsigned, log: log.With("service", service)}
	var err error
	switch listed := len(t.Keys) > 0; {
	case listed && t.KeysFile != "", t.KeysFunc != nil && (listed || t.KeysFile != ""):
		err = errors.New("set only one of Keys, KeysFile and KeysFunc")
	case listed:
		var keys []signature.Key
		keys, err = parseKeys(t.Keys)
		d.keys = func() []signature.Key { return keys }
	case t.KeysFunc != nil:
		_, err = parseKeys(t.KeysFunc())
		d.keys = func() []signature.Key {
			keys, _ := parseKeys(t.KeysFunc()) // after an error there are no keys, so no call is accepted
			return keys
		}
	case t.KeysFile != "" || !input.Blank(os.Getenv(keyFileVariable)):
		d.keys, err = signature.Follow(cmp.Or(t.KeysFile, os.Getenv(keyFileVariable)), signature.ReadKeys, d.log)
	}
	if err != nil {
		return nil, fmt.Errorf("the service's key: %w", err)
	}
	return d, nil
}

func parseKeys(texts []string) (keys []signature.Key, err error) {
	keys = make([]signature.Key, len(texts))
	for i, text := range texts {
		if keys[i], err = signature.ParseKey(text); err != nil {
			return nil, err
		}
	}
	return keys, nil
}

func (d *Authenticator) authenticates() bool { return d.keys != nil || len(d.names) > 0 }

// LocalOnly reports whether only calls from this host are accepted.
func (d *Authenticator) LocalOnly() bool { return !d.authenticates() && !d.unsigned }

// WarnIfOpen logs a warning, once, if all calls are accepted.
func (d *Authenticator) WarnIfOpen() {
	if !d.authenticates() && d.unsigned {
		d.warned.Do(func() {
			d.log.Warn("assent: the service has no key, so it accepts calls from any client that can reach it; " +
				"'assent service key' prints a key to store in the file that " + keyFileVariable + " names")
		})
	}
}

// CheckCaller runs the checks that do not need the body.
func (d *Authenticator) CheckCaller(w http.ResponseWriter, r *http.Request) bool {
	switch {
	case d.LocalOnly() && !isLocal(r):
		return d.deny(w, r, http.StatusUnauthorized, errNotLocal)
	case len(d.names) > 0 && !d.hasAllowedCert(r):
		return d.deny(w, r, http.StatusForbidden,
			errors.New("the call has no client certificate that this service accepts: see the nodes' --participant-cert"))
	case d.keys != nil && !signature.Present(r.Header):
		return d.deny(w, r, http.StatusUnauthorized, signature.ErrMissing)
	}
	return true
}

func (d *Authenticator) hasAllowedCert(r *http.Request) bool {
	if r.TLS == nil || len(r.TLS.VerifiedChains) == 0 {
		return false
	}
	cert := r.TLS.VerifiedChains[0][0]
	return slices.ContainsFunc(d.names, func(name string) bool {
		return name == "*" || slices.Contains(cert.DNSNames, name) ||
			slices.ContainsFunc(cert.URIs, func(u *url.URL) bool { return u.String() == name }) ||
			slices.ContainsFunc(cert.IPAddresses, func(ip net.IP) bool { return ip.String() == name })
	})
}

// CheckSignature verifies the body's signature before the body is parsed. If recent is set, it also checks the
// signature's time.
func (d *Authenticator) CheckSignature(w http.ResponseWriter, r *http.Request, body []byte, recent bool) bool {
	err := d.verifySignature(r.Header, body, recent)
	return err == nil || d.deny(w, r, http.StatusUnauthorized, err)
}

func (d *Authenticator) verifySignature(h http.Header, body []byte, recent bool) error {
	if d.keys == nil {
		return nil
	}
	at, err := signature.Verify(h, d.keys(), body)
	if offset := time.Since(at).Abs(); err == nil && recent && offset > maxClockOffset {
		err = fmt.Errorf("the signature's timestamp differs from this service's clock by %s, more than %s: synchronize the clocks",
			offset.Round(time.Second), maxClockOffset)
	}
	return err
}

// IsSigned is like CheckSignature, but writes no error response.
func (d *Authenticator) IsSigned(h http.Header, body []byte, recent bool) bool {
	return d.verifySignature(h, body, recent) == nil
}

// HasSubject is like CheckSubject, but writes no error response.
func (d *Authenticator) HasSubject(h http.Header, s signature.Subject) bool {
	return d.keys == nil || signature.VerifySubject(h, d.keys(), s) == nil
}

// CheckSubject verifies that the call was signed for the subject s, and not for some other request.
func (d *Authenticator) CheckSubject(w http.ResponseWriter, r *http.Request, s signature.Subject) bool {
	if d.keys == nil {
		return true
	}
	err := signature.VerifySubject(r.Header, d.keys(), s)
	return err == nil || d.deny(w, r, http.StatusUnauthorized, err)
}

func (d *Authenticator) deny(w http.ResponseWriter, r *http.Request, status int, why error) bool {
	now, last := time.Now(), d.denied.Load()
	if (last == nil || now.Sub(*last) >= denialLogInterval) && d.denied.CompareAndSwap(last, &now) {
		d.log.Warn("rejected a call that could not be authenticated as the coordinator's; further rejections are logged once a minute",
			"from", r.RemoteAddr, "error", why)
	}
	w.Header().Set("WWW-Authenticate", signature.Challenge)
	Fail(w, status, why.Error())
	return false
}
