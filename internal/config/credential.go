package config

import (
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/text/input"
)

// Credential is an entry of --credential.
type Credential struct {
	Name   string   // the name by which actions refer to it
	Origin *url.URL // the only origin that it is sent to: scheme, host and optional port
	File   string   // the file that holds the headers
}

var credentialName = regexp.MustCompile(`^[a-z0-9][a-z0-9._-]{0,62}$`)

// Credentials parses --credential. Errors show only an entry's name and host, because the user may have
// written the secret here instead of in the file.
func (s *Serve) Credentials() ([]Credential, error) {
	var list []Credential
	seen := map[string]bool{}
	for i, entry := range s.Credential {
		at, file, _ := strings.Cut(entry, "=")
		name, host, _ := strings.Cut(at, "@")
		name, host, file = input.Value(name), input.Value(host), input.Value(file)
		if !credentialName.MatchString(name) || host == "" || file == "" {
			return nil, fmt.Errorf("--credential: entry %d is not NAME@HOST=FILE, such as payments@payments.example.com=/etc/assent/payments", i+1)
		}
		origin, err := originOf(host)
		switch {
		case err != nil:
			return nil, fmt.Errorf("--credential %s: %w", name, err)
		case seen[name]:
			return nil, fmt.Errorf("--credential defines %s twice: use a different name for each host", name)
		}
		seen[name] = true
		list = append(list, Credential{Name: name, Origin: origin, File: file})
	}
	return list, nil
}

func originOf(host string) (*url.URL, error) {
	if !strings.Contains(host, "://") {
		host = "https://" + host
	}
	scheme, rest, _ := strings.Cut(host, "://")
	u, err := url.Parse(wire.HTTPScheme(scheme) + "://" + rest)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || !input.Host(u.Host) ||
		u.User != nil || strings.Trim(u.Path, "/") != "" || u.RawQuery != "" || u.Fragment != "" {
		return nil, errors.New("the text between @ and = is not a valid host: " +
			"use a form such as payments.example.com, payments.example.com:8443 or http://10.0.0.7:8080")
	}
	return u, nil
}
