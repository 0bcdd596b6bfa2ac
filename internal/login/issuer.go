package login

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/go-jose/go-jose/v4"

	"github.com/assent-tx/assent/internal/access"
	"github.com/assent-tx/assent/internal/typed"
)

// issuer is somebody whose JWTs are believed.
type issuer struct {
	URL       string `yaml:"issuer"`
	Name      string `yaml:"name"` // in front of its subjects' names; empty: the URL
	Audience  string `yaml:"audience"`
	NameClaim string `yaml:"name-claim"`
	CA        string `yaml:"ca"`
	Rules     []rule `yaml:"rules"`

	keys *keys
}

// rule gives roles to JWTs whose claim is the value, or a list with it.
type rule struct {
	Claim string   `yaml:"claim"`
	Value string   `yaml:"value"`
	Roles roleList `yaml:"roles"`

	granted access.Roles
}

func (t *table) addIssuer(i *issuer) (err error) {
	switch {
	case !protected(i.URL):
		return errors.New("write its https:// URL as issuer; http:// is for loopback only")
	case i.Name != "" && !validName.MatchString(i.Name):
		return errors.New("its name is not valid: " + nameHint)
	case i.Audience == "":
		return errors.New("it has no audience: add one, so that JWTs for other programs are refused")
	case len(i.Rules) == 0:
		return errors.New("it has no rules: add one like {claim: groups, value: ops, roles: [operate]}")
	}
	i.Name, i.NameClaim = cmp.Or(i.Name, i.URL), cmp.Or(i.NameClaim, "sub")
	for _, other := range t.issuers {
		if other.URL == i.URL || other.Name == i.Name {
			return errors.New("another has the same URL or name: list each once")
		}
	}
	for n := range i.Rules {
		r := &i.Rules[n]
		if r.Claim == "" || r.Value == "" || len(r.Roles) == 0 {
			return fmt.Errorf("rule %d: write claim, value and roles", n+1)
		}
		if r.granted, err = access.Parse(r.Roles...); err != nil {
			return fmt.Errorf("rule %d: %w", n+1, err)
		}
	}
	t.issuers[i.URL] = i
	return nil
}

// protected reports whether nobody on the way can change what is fetched from there.
func protected(address string) bool {
	u, err := url.Parse(address)
	if err != nil || u.Host == "" || u.User != nil || strings.Contains(address, "#") {
		return false
	}
	return u.Scheme == "https" || u.Scheme == "http" && (u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback())
}

// connect gives the issuers their keys: those they had, so that a change of the file needs no issuer to be up.
func (t *table) connect(file string, before *table, log *slog.Logger) error {
	for _, i := range t.issuers {
		if i.CA != "" && !filepath.IsAbs(i.CA) {
			i.CA = filepath.Join(filepath.Dir(file), i.CA)
		}
		if old := before.issuers[i.URL]; old != nil && old.CA == i.CA {
			i.keys = old.keys
			continue
		}
		i.keys = &keys{issuer: i.URL, ca: i.CA, log: log}
		if _, err := i.keys.client(); err != nil {
			return fmt.Errorf("issuer %s: %w", i.URL, err)
		}
	}
	return nil
}

const (
	keysFor        = 5 * time.Minute // then a key that was withdrawn is noticed
	keysAtLeastFor = 2 * time.Second // however many bad JWTs come
	fetchTimeout   = 3 * time.Second
)

// keys are an issuer's public keys. oidc.RemoteKeySet would ask the issuer for every bad signature,
// and otherwise believe a withdrawn key for ever.
type keys struct {
	issuer, ca string
	log        *slog.Logger

	mu       sync.Mutex
	set      *oidc.StaticKeySet
	asked    time.Time
	fetching chan struct{} // nil: nobody is
}

// get asks the issuer unless that was done within maxAge. While it does not answer, the keys stay
// what they were. Nil: there never were any.
func (k *keys) get(ctx context.Context, now time.Time, maxAge time.Duration) *oidc.StaticKeySet {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.set == nil {
		maxAge = keysAtLeastFor
	}
	if now.Sub(k.asked) < maxAge {
		return k.set
	}
	if done := k.fetching; done != nil {
		k.mu.Unlock()
		<-done // within fetchTimeout
		k.mu.Lock()
		return k.set
	}
	k.fetching = make(chan struct{})
	k.mu.Unlock()
	set, err := k.fetch(context.WithoutCancel(ctx)) // others wait for it
	k.mu.Lock()
	if err == nil {
		k.set = set
	} else {
		k.log.Warn("the keys of an issuer cannot be fetched", "issuer", k.issuer, "error", fmt.Sprintf("%.300v", err))
	}
	close(k.fetching)
	k.asked, k.fetching = now, nil
	return k.set
}

func (k *keys) client() (*http.Client, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if k.ca != "" {
		bundle, err := typed.ReadFile(k.ca, maxFileBytes)
		if err != nil {
			return nil, err
		}
		config.RootCAs = x509.NewCertPool()
		if err := typed.AddAuthorities(config.RootCAs, bundle); err != nil {
			return nil, fmt.Errorf("%s: %w", k.ca, err)
		}
	}
	return &http.Client{
		Transport:     &http.Transport{TLSClientConfig: config, Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}, nil
}

func (k *keys) fetch(ctx context.Context) (*oidc.StaticKeySet, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	client, err := k.client()
	if err != nil {
		return nil, err
	}
	var provider oidc.ProviderConfig
	if err := getJSON(ctx, client, strings.TrimSuffix(k.issuer, "/")+"/.well-known/openid-configuration", &provider); err != nil {
		return nil, err
	}
	if provider.IssuerURL != k.issuer {
		return nil, fmt.Errorf("it calls itself %q", provider.IssuerURL)
	}
	if !protected(provider.JWKSURL) {
		return nil, fmt.Errorf("its jwks_uri %q is not an https:// URL", provider.JWKSURL)
	}
	var published struct{ Keys []json.RawMessage }
	if err := getJSON(ctx, client, provider.JWKSURL, &published); err != nil {
		return nil, err
	}
	set := &oidc.StaticKeySet{}
	for _, raw := range published.Keys {
		var key jose.JSONWebKey
		if key.UnmarshalJSON(raw) == nil && key.IsPublic() && key.Use != "enc" { // RFC 7517: other kinds are passed over
			set.PublicKeys = append(set.PublicKeys, key.Key)
		}
	}
	return set, nil
}

func getJSON(ctx context.Context, client *http.Client, address string, into any) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return err
	}
	answer, err := client.Do(req)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	if answer.StatusCode != http.StatusOK {
		return fmt.Errorf("%s answers %s", address, answer.Status)
	}
	if err := json.NewDecoder(io.LimitReader(answer.Body, maxFileBytes)).Decode(into); err != nil {
		return fmt.Errorf("%s: %w", address, err)
	}
	return nil
}
