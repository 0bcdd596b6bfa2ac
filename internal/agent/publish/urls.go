package publish

import (
	"errors"
	"regexp"

	"github.com/assent-tx/assent/internal/agent"
)

// nextURL matches the separator before the next URL in a list, and captures that URL's scheme.
var nextURL = regexp.MustCompile(`[,;\s]+([A-Za-z]+://)`)

// ParseURLs is like agent.ParseURL, but also accepts a list of URLs, which is how the clients of NATS and
// RabbitMQ name the nodes of a cluster. A later URL may omit what the first one says, but must not contradict
// it. Parameters may be on any of them.
func ParseURLs(dsn, defaultPort string, schemes ...string) (*agent.URL, error) {
	var first *agent.URL
	for more := true; more; {
		text := dsn
		match := nextURL.FindStringSubmatchIndex(dsn)
		more = match != nil
		if more {
			text, dsn = dsn[:match[0]], dsn[match[2]:]
		}
		u, err := agent.ParseURL(text, defaultPort, schemes...)
		if err != nil {
			return nil, err
		}
		if first == nil {
			first = u
			continue
		}
		otherUser := u.User+u.Password != "" && (u.User != first.User || u.Password != first.Password)
		if otherUser || u.Scheme != first.Scheme || u.Path != "" && u.Path != first.Path {
			return nil, errors.New("the URLs of the DSN differ in their scheme, credentials or path: they may differ only in host and port")
		}
		first.Hosts = append(first.Hosts, u.Hosts...)
		for name, values := range u.Query {
			if values[0] != first.Query.Get(name) {
				first.Query[name] = append(first.Query[name], values...)
			}
		}
	}
	return first, nil
}
