package participant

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
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/assent-tx/assent/internal/auth/signature"
	"github.com/assent-tx/assent/internal/typed"
)

// Trust configures how a handler authenticates the coordinator's calls. If both keys and CallerNames are
// set, a call must satisfy both. If neither is set, all calls are accepted, and a warning is logged once.
//
// Keys are printed by `assent service key NAME`, and a call must be signed with one of them. Set at most
// one of Keys, KeysFile and KeysFunc. If none is set, keys are read from the file that
// ASSENT_SERVICE_KEY_FILE names.
type Trust struct {
	Keys     []string
	KeysFile string          // one key per line; reloaded when it changes
	KeysFunc func() []string // called for each request, for changing keys that are stored elsewhere

	// CallerNames, if not empty, requires a client certificate that has one of these subject alternative
	// names; "*" matches any. The server must verify the certificate: set ClientCAs and ClientAuth in its
	// tls.Config.
	CallerNames []string
}

const (
	keyFileVariable = "ASSENT_SERVICE_KEY_FILE"

	// maxClockOffset bounds the clock skew of the signature of a call that begins work. Calls that end
	// work or follow a commit are accepted at any time, so that skew cannot leave a transaction in doubt.
	maxClockOffset    = time.Hour
	denialLogInterval = time.Minute // rate limit, so that unauthenticated callers cannot flood the log
)

// authenticator authenticates calls. Its checks write the error response and return false if they reject a call.
type authenticator struct {
	keys  func() []signature.Key // nil if calls need no signature
	names []string
	log   *slog.Logger

	warned sync.Once
	denied atomic.Pointer[time.Time] // when a denial was last logged
}

func newAuthenticator(service string, t Trust, log *slog.Logger) (*authenticator, error) {
	d := &authenticator{names: slices.Clone(t.CallerNames), log: log.With("service", service)}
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
	case t.KeysFile != "" || !typed.Blank(os.Getenv(keyFileVariable)):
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

func (d *authenticator) warnIfOpen() {
	if d.keys == nil && len(d.names) == 0 {
		d.warned.Do(func() {
			d.log.Warn("assent: the service has no key, so it accepts calls from any client that can reach it; " +
				"'assent service key' prints a key to store in the file that " + keyFileVariable + " names")
		})
	}
}

// checkCaller runs the checks that do not need the body.
func (d *authenticator) checkCaller(w http.ResponseWriter, r *http.Request) bool {
	switch {
	case len(d.names) > 0 && !d.hasAllowedCert(r):
		return d.deny(w, r, http.StatusForbidden, errors.New("the call has no client certificate that this service accepts: see the nodes' --participant-cert"))
	case d.keys != nil && !signature.Present(r.Header):
		return d.deny(w, r, http.StatusUnauthorized, signature.ErrMissing)
	}
	return true
}

func (d *authenticator) hasAllowedCert(r *http.Request) bool {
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

// checkSignature verifies the body's signature before the body is parsed. If recent is set, it also checks the
// signature's time.
func (d *authenticator) checkSignature(w http.ResponseWriter, r *http.Request, body []byte, recent bool) bool {
	if d.keys == nil {
		return true
	}
	at, err := signature.Verify(r.Header, d.keys(), body)
	if offset := time.Since(at).Abs(); err == nil && recent && offset > maxClockOffset {
		err = fmt.Errorf("the signature's timestamp differs from this service's clock by %s, more than %s: synchronize the clocks", offset.Round(time.Second), maxClockOffset)
	}
	return err == nil || d.deny(w, r, http.StatusUnauthorized, err)
}

// checkSubject verifies that the call was signed for the subject s, and not for some other request.
func (d *authenticator) checkSubject(w http.ResponseWriter, r *http.Request, s signature.Subject) bool {
	if d.keys == nil {
		return true
	}
	err := signature.VerifySubject(r.Header, d.keys(), s)
	return err == nil || d.deny(w, r, http.StatusUnauthorized, err)
}

func (d *authenticator) deny(w http.ResponseWriter, r *http.Request, status int, why error) bool {
	now, last := time.Now(), d.denied.Load()
	if (last == nil || now.Sub(*last) >= denialLogInterval) && d.denied.CompareAndSwap(last, &now) {
		d.log.Warn("rejected a call that could not be authenticated as the coordinator's; further rejections are logged once a minute", "from", r.RemoteAddr, "error", why)
	}
	w.Header().Set("WWW-Authenticate", signature.Challenge)
	fail(w, status, why.Error())
	return false
}

// subject returns the subject for which the coordinator signs this call.
func (c *Call) subject() signature.Subject {
	key := c.Transaction + "/" + strconv.FormatUint(uint64(c.Branch), 10) + "/" + string(c.Phase)
	if c.Phase == PhaseExecute {
		key += "/" + strconv.Itoa(c.First)
	}
	return signature.Subject{Key: key}
}
