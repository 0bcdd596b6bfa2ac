// Package expiry decides when a certificate is about to expire, and remembers which services and clients present such a
// certificate. The node does not have their files, so it knows only what their handshakes show.
package expiry

import (
	"cmp"
	"crypto/x509"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

const (
	// Recheck is how often a certificate that is about to expire should be seen while it is in use.
	Recheck = 20 * time.Second
	// replacedAfter is how long a certificate must be absent, once its holder has shown another one. Until then,
	// a second instance of the holder may still be using it.
	replacedAfter = 3 * Recheck
	// maxAbsence is when a holder that has shown no other certificate counts as gone. It covers a daily job.
	maxAbsence = 25 * time.Hour

	maxHolders      = 4096
	maxCertificates = 8 // for each holder
	maxListed       = 50
)

// Certificate is the part of a chain that must be renewed first. The zero value never expires.
type Certificate struct {
	Expires time.Time
	Notice  time.Duration // how long before Expires it is reported
}

// Of returns the Certificate of the chain that is valid for longest. The chains' roots are left out, because the
// node watches its own CA files.
func Of(chains [][]*x509.Certificate) (best Certificate) {
	for _, chain := range chains {
		if first := earliest(withoutRoot(chain)); first.Expires.After(best.Expires) {
			best = first
		}
	}
	return best
}

func withoutRoot(chain []*x509.Certificate) []*x509.Certificate { return chain[:max(len(chain)-1, 1)] }

func earliest(certs []*x509.Certificate) Certificate {
	return describe(slices.MinFunc(certs, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }))
}

func describe(c *x509.Certificate) Certificate {
	return Certificate{c.NotAfter, wire.CertificateNotice(c.NotAfter.Sub(c.NotBefore))}
}

// Due reports whether the certificate is about to expire, or has expired.
func (c Certificate) Due(now time.Time) bool {
	return !c.Expires.IsZero() && c.Expires.Sub(now) < c.Notice
}

// Holder is a service or an identity of a client.
type Holder struct {
	Use  string // wire.ServiceCertificate or wire.ClientCertificate
	Name string
}

type sighting struct {
	Certificate
	address  string
	at       time.Time
	replaced bool // the holder has shown a later certificate since
}

func (s sighting) stale(now time.Time) bool {
	absent := now.Sub(s.at)
	return s.replaced && absent > replacedAfter || absent > min(max(s.Notice, replacedAfter), maxAbsence)
}

// Watch has the certificates that are due. Its zero value is ready to use, and it is safe for concurrent use. A nil
// Watch records nothing.
type Watch struct {
	active atomic.Bool // due is not empty; keeps the lock out of every request while all is well

	mu           sync.Mutex
	due          map[Holder][]sighting
	isRegistered func(service string) bool // nil until FollowRegistry
}

// FollowRegistry makes the Watch drop the certificates of deleted services, because they will not be renewed.
// isRegistered must not block.
func (w *Watch) FollowRegistry(isRegistered func(service string) bool) {
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.isRegistered = isRegistered
}

// Record notes that a holder has presented a certificate. address may be empty.
func (w *Watch) Record(now time.Time, h Holder, address string, c Certificate) {
	if w == nil || c.Expires.IsZero() || !c.Due(now) && !w.active.Load() {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	list := slices.DeleteFunc(w.due[h], func(s sighting) bool { return s.Expires.Equal(c.Expires) || s.stale(now) })
	for i := range list {
		list[i].replaced = list[i].replaced || c.Expires.After(list[i].Expires)
	}
	_, known := w.due[h]
	if c.Due(now) && len(list) < maxCertificates && (known || len(w.due) < maxHolders) {
		list = append(list, sighting{Certificate: c, address: address, at: now})
	}
	w.store(h, list)
}

func (w *Watch) store(h Holder, list []sighting) {
	switch {
	case len(list) == 0:
		delete(w.due, h)
	case w.due == nil:
		w.due = map[Holder][]sighting{h: list}
	default:
		w.due[h] = list
	}
	w.active.Store(len(w.due) > 0)
}

// Due returns each holder's earliest certificate that is due, earliest first. The list is capped.
func (w *Watch) Due(now time.Time) (all []wire.PresentedCertificate) {
	if w == nil {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for h, list := range w.due {
		deleted := h.Use == wire.ServiceCertificate && w.isRegistered != nil && !w.isRegistered(h.Name)
		list = slices.DeleteFunc(list, func(s sighting) bool { return deleted || s.stale(now) })
		w.store(h, list)
		if len(list) > 0 {
			first := slices.MinFunc(list, func(a, b sighting) int { return a.Expires.Compare(b.Expires) })
			all = append(all, wire.PresentedCertificate{Use: h.Use, Holder: h.Name, Address: first.address, Expires: first.Expires})
		}
	}
	slices.SortFunc(all, func(a, b wire.PresentedCertificate) int {
		return cmp.Or(a.Expires.Compare(b.Expires), cmp.Compare(a.Use, b.Use), cmp.Compare(a.Holder, b.Holder))
	})
	return all[:min(len(all), maxListed)]
}
