package discovery

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"strings"

	"github.com/assent-tx/assent/internal/text/input"
	"github.com/assent-tx/assent/internal/text/logging"
)

// Environment variables that locate the coordinator, in order of precedence. They apply only if the Config
// has no endpoints.
const (
	EnvEndpoints = "ASSENT_ENDPOINTS"      // comma-separated URLs
	EnvFile      = "ASSENT_ENDPOINTS_FILE" // path of a file of URLs; adds to EnvEndpoints
	EnvURL       = "ASSENT_URL"            // comma-separated URLs; used if the other two are unset
)

// EnvAuthorities names a PEM file of CAs to trust for https, in addition to the system's. It applies only
// if the Config sets neither TLS nor HTTPClient.
const EnvAuthorities = "ASSENT_ENDPOINTS_CA"

// DefaultEndpoint is the default address of a local coordinator.
const DefaultEndpoint = "http://127.0.0.1:7070"

const (
	maxEndpoints = 256
	maxFileBytes = 64 << 10
)

// Config configures Nodes. Zero values select the defaults.
type Config struct {
	// Endpoints are base URLs of the REST API. Each entry may be a comma-separated list. A host name
	// stands for all of its addresses.
	Endpoints []string
	// File is the path of a file with one URL per line; # starts a comment. It is reloaded when a node
	// fails. If Endpoints and File are both empty, they are taken from the environment.
	File string
	// Resolve returns the addresses of a host. Default: the system's resolver.
	Resolve func(ctx context.Context, host string) ([]string, error)
	TLS     *tls.Config // for https; the default trusts the system's CAs and those in EnvAuthorities
	// Credentials are sent only to members of the cluster. A token is sent over plain HTTP only to a
	// loopback address. The default comes from the environment.
	Credentials Credentials
	// HTTPClient, if set, sends all requests and is responsible for name resolution, dial timeouts
	// and TLS. Its Timeout must be zero, because contexts bound the requests.
	HTTPClient *http.Client
	// Static disables the discovery of further nodes through GET /v1/cluster. It suits callers that make
	// a single request.
	Static bool
	// Logger receives debug messages about nodes that fail and recover, and warnings about endpoints
	// that belong to another cluster. Default: no logging, except that failures to reload a file or to keep a service
	// registered go to slog's default logger.
	Logger *slog.Logger
}

// Split splits a comma-separated list of URLs.
func Split(list string) (urls []string) { return input.List(list) }

// Check returns an error unless list is a comma-separated list of valid node URLs.
func Check(list string) error {
	urls := Split(list)
	if len(urls) == 0 {
		return errors.New("no URL: use http://host:port")
	}
	for _, u := range urls {
		if _, err := parse(u); err != nil {
			return err
		}
	}
	return nil
}

// parse parses and validates the base URL of a node.
func parse(base string) (*url.URL, error) {
	u, err := url.Parse(base)
	if err != nil || u.Hostname() == "" || !input.Host(u.Hostname()) ||
		u.Scheme != "http" && u.Scheme != "https" || u.RawQuery != "" || u.Fragment != "" {
		return nil, fmt.Errorf("%q is not a URL such as http://127.0.0.1:7070", masked(base))
	}
	u.Path = strings.TrimRight(u.Path, "/")
	u.RawPath = ""
	return u, nil
}

// masked hides the user name and password in a URL, which may be malformed.
func masked(base string) string {
	at := strings.LastIndexByte(base, '@')
	if at < 0 {
		return base
	}
	scheme, _, found := strings.Cut(base[:at], "://")
	if !found {
		return "***" + base[at:]
	}
	return scheme + "://***" + base[at:]
}

// complete fills in the defaults and validates the endpoints.
func (c *Config) complete() error {
	var list []string
	for _, e := range c.Endpoints {
		list = append(list, Split(e)...)
	}
	if len(list) == 0 && c.File == "" {
		list, c.File = Split(os.Getenv(EnvEndpoints)), input.Value(os.Getenv(EnvFile))
	}
	if len(list) == 0 && c.File == "" {
		list = Split(os.Getenv(EnvURL))
	}
	if len(list) == 0 && c.File == "" {
		list = []string{DefaultEndpoint}
	}
	c.Endpoints = list
	if _, err := c.configured(); err != nil {
		return err
	}
	if c.Logger == nil {
		c.Logger = logging.Unset
	}
	return nil
}

// configured returns Endpoints plus the current contents of File.
func (c *Config) configured() ([]*url.URL, error) {
	list := c.Endpoints
	if c.File != "" {
		lines, err := readFile(c.File)
		if err != nil {
			return nil, err
		}
		list = append(list[:len(list):len(list)], lines...)
	}
	var urls []*url.URL
	for _, e := range list {
		u, err := parse(e)
		if err != nil {
			return nil, err
		}
		if c.Credentials.hasToken() && exposed(u) {
			return nil, fmt.Errorf("will not send a token to %s over an unencrypted connection: use https://, or omit the token", u.Redacted())
		}
		urls = append(urls, u)
	}
	switch {
	case len(urls) == 0:
		return nil, fmt.Errorf("the file %s lists no nodes", c.File)
	case len(urls) > maxEndpoints:
		return nil, fmt.Errorf("%d URLs, more than the limit of %d", len(urls), maxEndpoints)
	}
	return urls, nil
}

func readFile(path string) ([]string, error) {
	text, err := input.ReadFile(path, maxFileBytes)
	if err != nil {
		return nil, err
	}
	var urls []string
	for line := range strings.Lines(string(text)) {
		line, _, _ = strings.Cut(line, "#")
		urls = append(urls, Split(line)...)
	}
	return urls, nil
}
