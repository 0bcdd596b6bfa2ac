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
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/go-jose/go-jose/v4"
	"go.yaml.in/yaml/v4"

	"github.com/assent-tx/assent/internal/node/auth/access"
	"github.com/assent-tx/assent/internal/text/input"
)

// issuer is a trusted issuer of JWTs.
type issuer struct {
	URL       string `yaml:"issuer"`
	Name      string `yaml:"name"` // prefix for its subjects' names; defaults to the URL
	Audience  string `yaml:"audience"`
	NameClaim string `yaml:"name-claim"`
	CA        string `yaml:"ca"`
	TokenFile string `yaml:"token-file"` // bearer token for its discovery document and keys
	Rules     []rule `yaml:"rules"`

	line int
	keys *keyCache
}

// UnmarshalYAML records the line number for error messages.
func (i *issuer) UnmarshalYAML(node *yaml.Node) error {
	type fields issuer
	i.line = node.Line
	return node.Decode((*fields)(i))
}

func (t *table) addIssuer(i *issuer) error {
	switch {
	case !isSecureURL(i.URL):
		return errors.New("set issuer to its https:// URL; http:// is for loopback only")
	case i.Name != "" && !validName.MatchString(i.Name):
		return errors.New("its name is not valid: " + nameHint)
	case i.Audience == "":
		return errors.New("it has no audience: add one, so that JWTs for other applications are rejected")
	case strings.HasPrefix(i.TokenFile, "eyJ"): // how every JWT begins; later errors would quote it
		return errors.New("its token-file is a token: write the name of a file that holds it")
	case len(i.Rules) == 0:
		return errors.New("it has no rules: add one like {claim: groups, value: ops, roles: [operate]}")
	}
	i.Name, i.NameClaim = cmp.Or(i.Name, i.URL), cmp.Or(i.NameClaim, "sub")
	for _, other := range t.issuers {
		if other.URL == i.URL || other.Name == i.Name {
			return errors.New("another issuer has the same URL or name: list each once")
		}
	}
	t.issuers[i.URL] = i
	return nil
}

func (t *table) addRule(from *issuer, r *rule) (err error) {
	if r.Claim == "" || r.Value == "" || len(r.Roles) == 0 {
		return errors.New("specify claim, value and roles")
	}
	if warning := r.mismatchWarning(from); warning != "" && len(t.warnings) < maxWarnings {
		t.warnings = append(t.warnings, fmt.Sprintf("line %d: %s", r.line, warning))
	}
	r.granted, err = access.Parse(r.Roles...)
	return err
}

// isSecureURL reports whether responses from address are safe from tampering in transit: it must use HTTPS,
// or HTTP over loopback.
func isSecureURL(address string) bool {
	u, err := url.Parse(address)
	if err != nil || u.Host == "" || u.User != nil || strings.Contains(address, "#") {
		return false
	}
	return u.Scheme == "https" || u.Scheme == "http" && (u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback())
}

// connect sets up each issuer's key cache. It reuses the cache from the previous table if the settings are
// unchanged, so that reloading the file does not require the issuer to be reachable.
func (t *table) connect(file string, before *table, log *slog.Logger) error {
	for _, i := range t.issuers {
		for _, name := range []*string{&i.CA, &i.TokenFile} {
			if *name != "" && !filepath.IsAbs(*name) {
				*name = filepath.Join(filepath.Dir(file), *name)
			}
		}
		if old := before.issuers[i.URL]; old != nil && old.CA == i.CA && old.TokenFile == i.TokenFile {
			i.keys = old.keys
			continue
		}
		i.keys = &keyCache{issuer: i.URL, ca: i.CA, tokenFile: i.TokenFile, log: log}
		_, caErr := i.keys.client()
		_, tokenErr := i.keys.token()
		if err := cmp.Or(caErr, tokenErr); err != nil {
			return fmt.Errorf("line %d: issuer %s: %w", i.line, i.URL, err)
		}
	}
	return nil
}

const (
	fetchTimeout  = 3 * time.Second
	maxTokenBytes = 64 << 10

	kubernetesKeysPath = "/openid/v1/jwks"
)

func (k *keyCache) client() (*http.Client, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if k.ca != "" {
		bundle, err := input.ReadFile(k.ca, maxFileBytes)
		if err != nil {
			return nil, err
		}
		config.RootCAs = x509.NewCertPool()
		if err := input.AddAuthorities(config.RootCAs, bundle); err != nil {
			return nil, fmt.Errorf("%s: %w", k.ca, err)
		}
	}
	return &http.Client{
		Transport:     &http.Transport{TLSClientConfig: config, Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}, nil
}

// token reads the token file for every fetch, because Kubernetes rotates it. It returns "" if there is none.
func (k *keyCache) token() (string, error) {
	if k.tokenFile == "" {
		return "", nil
	}
	text, err := input.ReadSecret(k.tokenFile, maxTokenBytes)
	if err != nil {
		return "", fmt.Errorf("token-file: %w", err)
	}
	token, err := input.Token(string(text))
	if err != nil {
		return "", fmt.Errorf("token-file: %s does not hold one bearer token: name a file with the token alone", k.tokenFile)
	}
	return token, nil
}

// keysRequest returns where to fetch the keys, and the token to send there. The token goes only to the
// issuer's own scheme, host and port: a discovery document must not be able to direct it elsewhere.
func keysRequest(issuerURL, jwksURL, token string) (address, sent string) {
	own, ownErr := url.Parse(issuerURL)
	named, namedErr := url.Parse(jwksURL)
	switch {
	case token == "" || ownErr != nil || namedErr != nil:
		return jwksURL, ""
	case origin(named) == origin(own):
		return jwksURL, token
	case named.Path == kubernetesKeysPath:
		// A Kubernetes API server publishes its external address, but serves the keys under every name.
		return origin(own) + kubernetesKeysPath, token
	}
	return jwksURL, ""
}

func origin(u *url.URL) string {
	host := strings.ToLower(u.Host)
	if u.Scheme == "https" {
		host = strings.TrimSuffix(host, ":443")
	}
	return u.Scheme + "://" + host
}

func (k *keyCache) fetch(ctx context.Context) (*oidc.StaticKeySet, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	client, err := k.client()
	if err != nil {
		return nil, err
	}
	token, err := k.token()
	if err != nil {
		return nil, err
	}
	var provider oidc.ProviderConfig
	if err := getJSON(ctx, client, strings.TrimSuffix(k.issuer, "/")+"/.well-known/openid-configuration", token, &provider); err != nil {
		return nil, err
	}
	if provider.IssuerURL != k.issuer {
		return nil, fmt.Errorf("it identifies itself as %q", provider.IssuerURL)
	}
	if !isSecureURL(provider.JWKSURL) {
		return nil, fmt.Errorf("its jwks_uri %q is not an https:// URL", provider.JWKSURL)
	}
	var published struct{ Keys []json.RawMessage }
	address, token := keysRequest(k.issuer, provider.JWKSURL, token)
	if err := getJSON(ctx, client, address, token, &published); err != nil {
		return nil, err
	}
	set := &oidc.StaticKeySet{}
	for _, raw := range published.Keys {
		var key jose.JSONWebKey
		if key.UnmarshalJSON(raw) == nil && key.IsPublic() && key.Use != "enc" { // RFC 7517: ignore other kinds of keys
			set.PublicKeys = append(set.PublicKeys, key.Key)
		}
	}
	return set, nil
}

func getJSON(ctx context.Context, client *http.Client, address, token string, into any) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return err
	}
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token) // safe because the client does not follow redirects
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	switch denied := resp.StatusCode == http.StatusUnauthorized || resp.StatusCode == http.StatusForbidden; {
	case denied && token == "":
		return fmt.Errorf("%s returned %s to a request without a token: Kubernetes requires one, so set the issuer's token-file "+
			"to that of a service account (it is sent only to the issuer's own host)", address, resp.Status)
	case denied:
		return fmt.Errorf("%s returned %s for the issuer's token-file: check that the token is current and meant for this server; "+
			"in Kubernetes, it needs the ClusterRole system:service-account-issuer-discovery", address, resp.Status)
	case resp.StatusCode != http.StatusOK:
		return fmt.Errorf("%s returned %s", address, resp.Status)
	}
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxFileBytes)).Decode(into); err != nil {
		return fmt.Errorf("%s: %w", address, err)
	}
	return nil
}
