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

	"github.com/assent-tx/assent/internal/signature"
	"github.com/assent-tx/assent/internal/typed"
)

// Trust says how a handler knows that a call is the coordinator's. With keys and names, a call needs
// both. With neither, every call is accepted, and the log says so once.
//
// Keys are what `assent service key NAME` prints; a call must be signed by one of them. Set at most one of
// Keys, KeysFile and KeysFunc. Without any, the file is the one that ASSENT_SERVICE_KEY_FILE names.
type Trust struct {
	Keys     []string
	KeysFile string          // one key a line; read again when it changes
	KeysFunc func() []string // asked at each call, for keys that change and are kept elsewhere

	// CallerNames, if there are any, demand a client certificate with one of them as a subject
	// alternative name; "*" is any. The server has to verify it: set ClientCAs and ClientAuth in its tls.Config.
	CallerNames []string
}

const (
	keyFileVariable = "ASSENT_SERVICE_KEY_FILE"

	// maxClockOffset is how far from now a call that begins work may have been signed. What ends work, or
	// follows a commit, is taken at any time: a clock must not leave a transaction in doubt.
	maxClockOffset = time.Hour
	denialsEvery   = time.Minute // in the log, which strangers must not be able to fill
)

// door lets the coordinator's calls in. Its methods answer any other, and then report false.
type door struct {
	keys  func() []signature.Key // nil: calls need no signature
	names []string
	log   *slog.Logger

	warned sync.Once
	denied atomic.Pointer[time.Time] // when the log last told of a denial
}

func newDoor(service string, t Trust, log *slog.Logger) (*door, error) {
	d := &door{names: slices.Clone(t.CallerNames), log: log.With("service", service)}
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
			keys, _ := parseKeys(t.KeysFunc()) // none, then, and no call is accepted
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

func (d *door) warnIfOpen() {
	if d.keys == nil && len(d.names) == 0 {
		d.warned.Do(func() {
			d.log.Warn("assent: the service has no key, so it accepts calls from anybody who reaches it; " +
				"'assent service key' prints one for the file that " + keyFileVariable + " names")
		})
	}
}

// admits checks what is known before the body is read.
func (d *door) admits(w http.ResponseWriter, r *http.Request) bool {
	switch {
	case len(d.names) > 0 && !d.knows(r):
		return d.deny(w, r, http.StatusForbidden, errors.New("the call has no client certificate that this service accepts: see --participant-cert of the nodes"))
	case d.keys != nil && !signature.Present(r.Header):
		return d.deny(w, r, http.StatusUnauthorized, signature.ErrMissing)
	}
	return true
}

func (d *door) knows(r *http.Request) bool {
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

// signed checks a body before anything parses it, and with recent also the time of its signature.
func (d *door) signed(w http.ResponseWriter, r *http.Request, body []byte, recent bool) bool {
	if d.keys == nil {
		return true
	}
	at, err := signature.Verify(r.Header, d.keys(), body)
	if offset := time.Since(at).Abs(); err == nil && recent && offset > maxClockOffset {
		err = fmt.Errorf("the time of the signature is %s from this service's, more than %s: set the clocks", offset.Round(time.Second), maxClockOffset)
	}
	return err == nil || d.deny(w, r, http.StatusUnauthorized, err)
}

// about checks that a call was signed as what it asks for.
func (d *door) about(w http.ResponseWriter, r *http.Request, s signature.Subject) bool {
	if d.keys == nil {
		return true
	}
	err := signature.VerifySubject(r.Header, d.keys(), s)
	return err == nil || d.deny(w, r, http.StatusUnauthorized, err)
}

func (d *door) deny(w http.ResponseWriter, r *http.Request, status int, why error) bool {
	now, last := time.Now(), d.denied.Load()
	if (last == nil || now.Sub(*last) >= denialsEvery) && d.denied.CompareAndSwap(last, &now) {
		d.log.Warn("a call was not accepted as the coordinator's; further ones are logged once a minute", "from", r.RemoteAddr, "error", why)
	}
	w.Header().Set("WWW-Authenticate", signature.Challenge)
	fail(w, status, why.Error())
	return false
}

// subject is what the coordinator signs a call of a branch as.
func (c *Call) subject() signature.Subject {
	key := c.Transaction + "/" + strconv.FormatUint(uint64(c.Branch), 10) + "/" + string(c.Phase)
	if c.Phase == PhaseExecute {
		key += "/" + strconv.Itoa(c.First)
	}
	return signature.Subject{Key: key}
}
