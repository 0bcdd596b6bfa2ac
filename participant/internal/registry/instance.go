package registry

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"regexp"
	"strings"
	"time"

	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/internal/text/input"
)

// deregisterTimeout bounds how long an unreachable coordinator delays a shutdown.
const deregisterTimeout = 2 * time.Second

// Instance is a named instance of a service.
type Instance struct {
	Nodes         *discovery.Nodes
	Service, Name string
}

// Renew keeps the instance from expiring.
func (i Instance) Renew(ctx context.Context) Renewal {
	response, err := i.request(ctx, http.MethodPost, ":renew", attemptTimeout)
	switch {
	case err == nil && response.Status == http.StatusNotFound && response.Refusal().Reason == discovery.ReasonNotFound:
		return Renewal{Unknown: true}
	case err != nil:
		return Renewal{Err: err}
	case response.Status > 299:
		return Renewal{Err: response.Refusal()}
	}
	var renewal struct {
		RenewAfter string `json:"renew_after"`
	}
	_ = json.Unmarshal(response.Body, &renewal) // an invalid body has no interval
	if after, err := input.Duration(renewal.RenewAfter); err == nil && after > 0 {
		return Renewal{After: after}
	}
	return Renewal{}
}

// Deregister removes the instance. Two cases are not errors: the instance is already gone, or the coordinator keeps the
// instance because it is the service's last.
func (i Instance) Deregister(ctx context.Context) error {
	response, err := i.request(ctx, http.MethodDelete, "", deregisterTimeout)
	if err == nil && response.Status > 299 {
		if rejected := response.Refusal(); rejected.Reason != discovery.ReasonLastInstance && rejected.Reason != discovery.ReasonNotFound {
			err = rejected
		}
	}
	return err
}

func (i Instance) request(ctx context.Context, method, suffix string, timeout time.Duration) (*discovery.Answer, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return i.Nodes.Do(ctx, &discovery.Request{
		Method: method, Path: servicePath(i.Service) + "/instances/" + url.PathEscape(i.Name) + suffix, MaxBytes: maxServiceBytes,
	})
}

// Renewal is the result of an attempt to renew an instance.
type Renewal struct {
	Unknown bool          // the coordinator does not know the instance
	Err     error         // any other failure
	After   time.Duration // when to renew next; 0 if the response has no usable interval
}

var unsafeInName = regexp.MustCompile(`^[^A-Za-z0-9]+|[^A-Za-z0-9._:-]+`)

// InstanceName derives an instance's name from one of the instance's URLs. The name is normally the URL's host and
// port. A digest is added if the host and port do not form a valid name, or may not tell instances apart, as behind a
// gateway that routes by path.
func InstanceName(address string) string {
	u, err := url.Parse(address)
	if err != nil || u.Host == "" {
		return "" // the coordinator will reject the URL
	}
	base, _, isAction := strings.Cut(u.Path, "/actions/")
	if !isAction {
		base = path.Dir(u.Path)
	}
	name := unsafeInName.ReplaceAllString(u.Host, "")
	const maxHostBytes = 100
	if name == u.Host && len(name) <= maxHostBytes && u.RawQuery == "" && (strings.Trim(base, "/.") == "" || base == "/assent") {
		return name
	}
	digest := sha256.Sum256([]byte(u.Host + base + "?" + u.RawQuery))
	return fmt.Sprintf("%.*s-%x", maxHostBytes, cmp.Or(name, "host"), digest[:4])
}
