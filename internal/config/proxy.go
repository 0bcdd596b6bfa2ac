package config

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"os"
	"strconv"
	"strings"

	"golang.org/x/net/http/httpproxy"

	"github.com/assent-tx/assent/internal/text/input"
)

// Proxy is the routing that --participant-proxy configures for calls to services.
type Proxy struct {
	HTTP, HTTPS string // the proxy's scheme and host for each URL scheme, safe to log; empty means direct
	// For returns the proxy for a URL, or nil for a direct connection. It is nil without the flag.
	For func(*url.URL) (*url.URL, error)
}

// Proxy reads --participant-proxy and the variables that it refers to. Errors never contain a value,
// since it may include a password.
func (s *Serve) Proxy() (Proxy, error) {
	var plain, secure *url.URL
	var err error
	switch text := s.ParticipantProxy; {
	case text == "":
		return Proxy{}, nil
	case strings.EqualFold(text, "env"):
		if plain, err = proxyFromVariable("HTTP_PROXY"); err == nil {
			secure, err = proxyFromVariable("HTTPS_PROXY")
		}
	case !strings.Contains(text, ":"): // a word such as "off" is not meant as a host
		err = errors.New("expected env or a URL such as http://proxy:3128; omit the setting to use no proxy")
	default:
		plain, err = proxyURL(text)
		secure = plain
	}
	if err != nil {
		return Proxy{}, fmt.Errorf("--participant-proxy: %w", err)
	}
	var p Proxy
	routes := httpproxy.Config{NoProxy: strings.Join(input.List(proxyVariable("NO_PROXY")), ",")}
	if plain != nil {
		routes.HTTPProxy, p.HTTP = plain.String(), plain.Scheme+"://"+plain.Host
	}
	if secure != nil {
		routes.HTTPSProxy, p.HTTPS = secure.String(), secure.Scheme+"://"+secure.Host
	}
	p.For = routes.ProxyFunc()
	return p, nil
}

// proxyVariable prefers the lower-case spelling, as curl does.
func proxyVariable(name string) string {
	return cmp.Or(input.Value(os.Getenv(strings.ToLower(name))), input.Value(os.Getenv(name)))
}

// proxyFromVariable returns nil if the variable is not set.
func proxyFromVariable(name string) (u *url.URL, err error) {
	if text := proxyVariable(name); text != "" {
		if u, err = proxyURL(text); err != nil {
			return nil, fmt.Errorf("%s or %s: %w", strings.ToLower(name), name, err)
		}
	}
	return u, nil
}

// proxyURL rejects what package httpproxy would silently ignore or misread.
func proxyURL(text string) (*url.URL, error) {
	if !strings.Contains(text, "://") {
		text = "http://" + text
	}
	invalid := errors.New("invalid URL: put any credentials before the host as user:password@, " +
		"with / ? # % and spaces percent-encoded, and write the rest like http://proxy:3128")
	u, err := url.Parse(text)
	switch {
	case err != nil, u.Hostname() == "", !input.Host(u.Host), strings.Contains(u.Host, ","), strings.HasSuffix(u.Host, ":"),
		strings.Trim(u.Path, "/") != "", u.RawQuery != "", u.Fragment != "":
		return nil, invalid
	case u.Scheme != "http" && u.Scheme != "https":
		return nil, errors.New("only http:// and https:// proxies are supported")
	}
	if port, err := strconv.ParseUint(cmp.Or(u.Port(), "80"), 10, 16); err != nil || port == 0 {
		return nil, invalid
	}
	return u, nil
}
