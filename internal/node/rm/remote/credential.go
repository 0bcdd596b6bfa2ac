package remote

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
)

// Credential holds headers from this node's configuration, which are added to calls of the actions that
// name it. It is bound to one origin, so that permission to register services is not enough to send it
// elsewhere.
type Credential struct {
	Origin *url.URL           // scheme, host and port
	Header func() http.Header // asked at each call; it must not change afterwards. Nil means that the key is missing
}

// authorize adds the headers of an action's credential to its request, and returns them. After an error the
// request must not be sent.
func (t *Transport) authorize(r *outgoing, name string) (http.Header, error) {
	if name == "" {
		return nil, nil
	}
	u := asHTTP(r.url)
	c, has := t.credentials[name]
	switch {
	case !has:
		return nil, fmt.Errorf("not sent: this node has no credential %q, give it one with --credential", name)
	case !sameOrigin(c.Origin, u):
		return nil, fmt.Errorf("not sent: the credential %q is for %s://%s, and the action is at %s://%s",
			name, c.Origin.Scheme, c.Origin.Host, u.Scheme, u.Host)
	}
	added := c.Header()
	if added == nil {
		return nil, fmt.Errorf("not sent: the credential %q has no key on this node, write it into the file of --credential", name)
	}
	for name, values := range added { // order does not matter: each is set by itself
		r.remove(name)
		for _, value := range values {
			r.add(name, value)
		}
	}
	return added, nil
}

func sameOrigin(a, b *url.URL) bool {
	host := func(u *url.URL) string {
		name, err := asciiHost(u.Hostname())
		if err != nil {
			return ""
		}
		return strings.ToLower(name)
	}
	return a.Scheme == b.Scheme && host(a) != "" && host(a) == host(b) && portOf(a) == portOf(b)
}
