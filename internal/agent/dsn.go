package agent

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/assent-tx/assent/internal/text/input"
)

var (
	// dsnPrefix matches what precedes a DSN that was copied from an env file (NAME=), from YAML or properties
	// (url: or a.b=, if a URL follows), or from JDBC settings.
	dsnPrefix = regexp.MustCompile(
		`^(?:((?:export\s+)?[A-Z][A-Z0-9_]*\s*=|jdbc:)|([A-Za-z_][\w.-]*\s*(?:=|:\s))\s*["']?(?:jdbc:)?[A-Za-z][\w+.-]*://)`)
	// dsnComment matches a trailing comment. It does not match text with an @, which could be the end of a password.
	dsnComment = regexp.MustCompile(`[ \t]+#[^@'"\n]*$`)
	urlScheme  = regexp.MustCompile(`^([A-Za-z][A-Za-z0-9+.-]{0,19})://`)
	variable   = regexp.MustCompile(`^\$\{\w+\}$`)
	plainName  = regexp.MustCompile(`^[A-Za-z][\w.-]{0,39}$`)
)

// CleanDSN removes what surrounds a DSN that was copied from elsewhere: quotes, the name that it was assigned
// to, "jdbc:" and a trailing comment.
func CleanDSN(text string) string {
	dsn := input.Value(dsnComment.ReplaceAllString(strings.TrimSpace(text), ""))
	for {
		if line := strings.TrimRight(dsn, ",;"); line != dsn && strings.HasSuffix(line, `"`) {
			dsn = input.Value(line) // copied from source code or JSON
		}
		match := dsnPrefix.FindStringSubmatch(dsn)
		if match == nil {
			return dsn
		}
		dsn = input.Value(dsn[len(match[1])+len(match[2]):])
	}
}

// URL is a DSN of the form scheme://user:password@host:port,host:port/path?name=value.
type URL struct {
	Scheme         string // in lower case
	User, Password string
	Hosts          []string // each host:port; never empty
	Path           string   // unescaped, without the leading slash
	HasPath        bool     // the hosts are followed by a slash
	Query          url.Values
}

// ParseURL parses a DSN that has one of the given schemes. Unlike url.Parse it accepts several hosts and an
// unescaped @ in the password. It rejects a DSN in which part of the password could be taken for a host or a
// path, and its errors contain no part of the DSN but its scheme.
func ParseURL(dsn, defaultPort string, schemes ...string) (*URL, error) {
	match := urlScheme.FindStringSubmatch(dsn)
	switch {
	case match == nil:
		return nil, fmt.Errorf("the DSN is not a URL: use %s://host:%s", schemes[0], defaultPort)
	case !slices.Contains(schemes, strings.ToLower(match[1])):
		return nil, fmt.Errorf("the DSN has the scheme %s, which this agent does not support: use %s", match[1], strings.Join(schemes, " or "))
	case strings.ContainsAny(dsn, "\r\n"):
		return nil, errors.New("the DSN spans multiple lines: specify one URL on a single line")
	}
	u := &URL{Scheme: strings.ToLower(match[1])}
	authority, rest := dsn[len(match[0]):], ""
	if end := strings.IndexAny(authority, "/?"); end >= 0 {
		authority, rest = authority[:end], authority[end:]
	}
	if strings.Contains(rest, "@") {
		return nil, errors.New("the DSN has an @ after its host: " +
			"in a name, password or parameter use %40 for @, %2F for /, %3F for ? and %25 for %")
	}
	if at := strings.LastIndexByte(authority, '@'); at >= 0 {
		if err := u.parseUserinfo(authority[:at]); err != nil {
			return nil, err
		}
		authority = authority[at+1:]
	}
	for host := range strings.SplitSeq(authority, ",") {
		address, ok := withPort(strings.TrimSpace(host), defaultPort)
		if !ok {
			return nil, fmt.Errorf("the DSN has a missing or invalid host or port: use %s://host:%s, and replace any variable with its value",
				schemes[0], defaultPort)
		}
		u.Hosts = append(u.Hosts, address)
	}
	path, query, _ := strings.Cut(rest, "?")
	path, u.HasPath = strings.CutPrefix(path, "/")
	var pathErr, queryErr error
	u.Path, pathErr = url.PathUnescape(path)
	u.Query, queryErr = url.ParseQuery(query)
	if pathErr != nil || queryErr != nil {
		return nil, errors.New("the DSN has an invalid path or parameters: separate parameters with &, and use %25 for % and %3B for ;")
	}
	return u, nil
}

func (u *URL) parseUserinfo(userinfo string) error {
	user, password, _ := strings.Cut(userinfo, ":")
	if variable.MatchString(user) || variable.MatchString(password) {
		return errors.New("the DSN contains an unexpanded variable such as ${NAME}: replace it with its value")
	}
	if strings.Contains(userinfo, "://") {
		return errors.New("the DSN contains two URLs: specify one, with its hosts separated by commas")
	}
	var userErr, passwordErr error
	u.User, userErr = url.PathUnescape(user)
	u.Password, passwordErr = url.PathUnescape(password)
	if userErr != nil || passwordErr != nil {
		return errors.New("the DSN has a % that is not a valid escape: in a name or password use %25 for %")
	}
	return nil
}

// withPort validates a host with an optional port, and returns it as host:port.
func withPort(address, defaultPort string) (string, bool) {
	if !strings.Contains(address, ":") || strings.HasSuffix(address, "]") {
		address += ":" + defaultPort
	}
	host, port, err := net.SplitHostPort(address)
	if err != nil || host == "" || !input.Host(host) {
		return "", false
	}
	number, err := strconv.ParseUint(cmp.Or(port, defaultPort), 10, 16)
	return net.JoinHostPort(strings.Replace(host, "%25", "%", 1), strconv.FormatUint(number, 10)), err == nil && number > 0
}

// String returns the URL without its user, password and parameters.
func (u *URL) String() string {
	s := u.Scheme + "://" + strings.Join(u.Hosts, ",")
	if u.HasPath {
		s += "/" + url.PathEscape(u.Path)
	}
	return s
}

// CheckQuery rejects parameters other than the known ones, and parameters that are repeated.
func (u *URL) CheckQuery(known ...string) error {
	for _, name := range slices.Sorted(maps.Keys(u.Query)) {
		switch {
		case slices.Contains(known, name) && len(u.Query[name]) > 1:
			return fmt.Errorf("the DSN has the parameter %q more than once", name)
		case slices.Contains(known, name):
			continue
		}
		what := "an unsupported parameter"
		if plainName.MatchString(name) && u.Query.Get(name) != "" { // other text could be part of a password
			what = "the unsupported parameter " + strconv.Quote(name)
		}
		if len(known) == 0 {
			return fmt.Errorf("the DSN has %s: this agent accepts none", what)
		}
		return fmt.Errorf("the DSN has %s: this agent accepts %s", what, strings.Join(known, ", "))
	}
	return nil
}

// Redact hides the password in the text of err. Without a password it hides the user name, which may be a token.
func (u *URL) Redact(err error) error { return Redact(err, cmp.Or(u.Password, u.User)) }

// Redact returns err with the given secrets hidden in its text, also in their escaped forms. The result wraps
// err.
func Redact(err error, secrets ...string) error {
	if err == nil {
		return nil
	}
	text := err.Error()
	for _, secret := range secrets {
		if secret == "" {
			continue
		}
		quoted := strconv.Quote(secret)
		for _, form := range []string{
			url.QueryEscape(secret), url.PathEscape(secret), url.User(secret).String(), quoted[1 : len(quoted)-1], secret,
		} {
			text = strings.ReplaceAll(text, form, "***")
		}
	}
	if text == err.Error() {
		return err
	}
	return &redactedError{text: text, cause: err}
}

type redactedError struct {
	text  string
	cause error
}

func (e *redactedError) Error() string { return e.text }
func (e *redactedError) Unwrap() error { return e.cause }
