package postgres

import (
	"errors"
	"fmt"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/assent-tx/assent/internal/text/input"
)

const keyword = `(?:host|hostaddr|port|dbname|database|user|pass\w*|service\w*|ssl\w*|` +
	`application_name|options|connect_timeout|target_session_attrs)\s*=`

var (
	// assigned matches an assignment as in an env file: NAME=DSN or dsn: "DSN". It also matches the jdbc:
	// prefix of a JDBC URL, which is removed in the same way.
	assigned = regexp.MustCompile(
		`(?s)^(?:export\s+)?(?:[A-Z][A-Z0-9_]*\s*=|[A-Za-z_][\w.-]*\s*[=:]\s*(?:["']?(?:jdbc:)?[A-Za-z][\w+.-]*://|"` + keyword + `))`)
	scheme         = regexp.MustCompile(`^([A-Za-z][\w.-]*)(?:\+[\w.-]+)?://`)
	embeddedURL    = regexp.MustCompile(`(?i)postgres(?:ql)?(?:\+\w+)?://`)
	anyKeyword     = regexp.MustCompile(`(?:^|\s)` + keyword)
	hostKeyword    = regexp.MustCompile(`(?:^|[\s?&])(?:host|service)\s*=`)
	wrongSeparator = regexp.MustCompile(`^[^'].*[,;]` + keyword)
	pair           = regexp.MustCompile(`^([^\s=]+)\s*=(\s*)((?s:'(?:[^'\\]|\\.)*'|(?:[^\s'\\]|\\.)(?:[^\s\\]|\\.)*)?)(?:\s+|$)`)
	leadingKeyword = regexp.MustCompile(`^` + keyword)
	escaped        = regexp.MustCompile(`\\.`)
	unexpanded     = regexp.MustCompile(`^\$\{\w+\}$`)
	// quotedOrNot matches a quoted value, or the text between two quoted values.
	quotedOrNot = regexp.MustCompile(`(?s)'(?:[^'\\]|\\.)*'?|[^']+`)
	badEscape   = regexp.MustCompile(`%(?:[^0-9A-Fa-f]|[0-9A-Fa-f][^0-9A-Fa-f]|[0-9A-Fa-f]?$)|[^ :/?&=,@] +[^ :/?&=,@]`)
)

// foreignKeywords maps the keywords of other drivers and tools to PostgreSQL's. The driver sends an unknown keyword to
// the server as a setting. If that keyword was meant as the host, the driver connects to the default server instead,
// and sends that server the password.
var foreignKeywords = map[string]string{
	"hostname": "host", "hostaddr": "host", "server": "host", "address": "host",
	"addr": "host", "endpoint": "host", "url": "host", "dsn": "host",
	"username": "user", "user_name": "user", "userid": "user", "uid": "user", "login": "user",
	"pass": "password", "passwd": "password", "pwd": "password", "db": "dbname", "db_name": "dbname", "database_name": "dbname",
}

var sslModes = []string{"disable", "allow", "prefer", "require", "verify-ca", "verify-full"}

var (
	errInvalidHost = errors.New("the host in the DSN contains an invalid character: " +
		"remove any quotes, and replace any variable with its value")
	errLines       = errors.New("the DSN is a URL that spans multiple lines, or there are two URLs: specify one URL on a single line")
	errLeadingText = errors.New("the DSN has text before postgres://: specify only the DSN")
	errPort        = errors.New("the host in the DSN includes a port: use host=… port=…")
	errPair        = errors.New("the DSN has text that is not a name=value pair: " +
		"enclose a value that contains a space or quote in '…', escape a quote as \\', and remove any other text")
	errEscape = errors.New("the DSN has a space, or a % that is not a valid escape: " +
		"in a name or password use %20 for a space and %25 for %")
	errUnexpanded = errors.New("the DSN contains an unexpanded variable such as ${NAME}: replace it with its value")
	errSeparator  = errors.New("the DSN has a comma or semicolon between its parameters: " +
		"separate them with spaces, as in host=… user=… dbname=…")
)

var errNoDSN = errors.New("the DSN cannot be read: " +
	"use postgres://user:password@host:port/database?sslmode=verify-full, or parameters such as host=… user=… dbname=…")

// ParseDSN extracts a DSN from text that may come from an env file, a compose file, or SQLAlchemy or JDBC
// settings. The driver would parse anything that it does not recognize as a URL as keyword/value pairs, and
// connect to its default server. Errors never contain the text.
func ParseDSN(text string) (string, error) {
	lines := strings.Split(text, "\n")
	for i := range lines {
		lines[i] = stripComment(lines[i])
	}
	dsn := input.Value(strings.Join(lines, "\n"))
	for {
		if line := strings.TrimRight(dsn, ",;"); line != dsn && strings.HasSuffix(line, `"`) {
			dsn = input.Value(line) // copied from source code or JSON
		}
		named := assigned.FindString(dsn)
		if named == "" {
			break
		}
		dsn = input.Value(dsn[strings.IndexAny(named, "=:")+1:])
	}
	if !strings.Contains(dsn, "://") || anyKeyword.MatchString(dsn[:strings.Index(dsn, "://")]) {
		if !anyKeyword.MatchString(dsn) {
			return "", errNoDSN
		}
		return parseKeywords(dsn)
	}
	if strings.Contains(dsn, "\n") {
		return "", errLines
	}
	found := scheme.FindStringSubmatch(dsn)
	switch {
	case found == nil && embeddedURL.MatchString(dsn):
		return "", errLeadingText
	case found == nil:
		return "", errNoDSN
	}
	switch strings.ToLower(found[1]) {
	case "postgres", "postgresql", "pgsql":
	case "mysql", "mariadb":
		return "", otherKindError(found[1], "mysql")
	case "redis", "rediss", "valkey", "valkeys":
		return "", otherKindError(found[1], "redis")
	default:
		return "", fmt.Errorf("the DSN begins with %.20s://, which is not a PostgreSQL scheme: use postgres://…", found[1])
	}
	return parseURL(dsn[len(found[0]):])
}

func otherKindError(prefix, kind string) error {
	return fmt.Errorf("the DSN begins with %s://, which is not a PostgreSQL scheme: use postgres://…, "+
		"or the %[2]s agent (--kind %[2]s for finish and rebind)", prefix, kind)
}

// hostless reports whether neither the DSN nor PGHOST names a host, so that the driver uses the local machine. That
// also happens when a variable for the host was blank.
func hostless(dsn string) bool {
	if input.Value(os.Getenv("PGHOST")) != "" {
		return false
	}
	rest, isURL := strings.CutPrefix(dsn, "postgres://")
	if i := strings.IndexAny(rest, "@/"); isURL && i >= 0 && rest[i] == '@' {
		rest = rest[i+1:]
	}
	return (!isURL || rest == "" || strings.ContainsAny(rest[:1], ":/?")) && !hostKeyword.MatchString(rest)
}

// stripComment removes a trailing comment, as used in env files. A # inside quotes or in the password of a URL
// does not start a comment.
func stripComment(line string) string {
	for i := 1; i < len(line); i++ {
		if line[i] != '#' || line[i-1] != ' ' && line[i-1] != '\t' {
			continue
		}
		before := escaped.ReplaceAllString(strings.TrimRight(line[:i], " \t"), "")
		quoted := strings.Count(before, "'")%2 != 0 || strings.Count(before, `"`)%2 != 0
		password := strings.HasSuffix(before, "=") || strings.Contains(before, "://") && strings.Contains(line[i:], "@")
		if !quoted && !password {
			return line[:i]
		}
	}
	return line
}

// parseKeywords validates a keyword/value DSN. It checks that no value has swallowed the next pair, which may be
// the password and would then be sent to the server or to DNS.
func parseKeywords(dsn string) (string, error) {
	dsn = quotedOrNot.ReplaceAllStringFunc(dsn, func(part string) string {
		if part[0] == '\'' {
			return part
		}
		return strings.Map(func(r rune) rune {
			if unicode.IsSpace(r) {
				return ' '
			}
			return r
		}, part)
	})
	for rest := strings.TrimSpace(dsn); rest != ""; {
		found := pair.FindStringSubmatch(rest)
		if found == nil {
			return "", errPair
		}
		if found[2] != "" && leadingKeyword.MatchString(found[3]) { // the next pair was parsed as the value
			return "", fmt.Errorf("the DSN has no value for %q: set one, or omit the parameter", found[1])
		}
		rest = rest[len(found[0]):]
		if wrongSeparator.MatchString(found[3]) ||
			rest != "" && found[1] != "password" && strings.ContainsAny(found[3][max(len(found[3])-1, 0):], ",;") {
			return "", errSeparator // only a password may end with a comma or semicolon
		}
		if err := checkKeyword(found[1], strings.Trim(found[3], "'")); err != nil {
			return "", err
		}
	}
	return dsn, nil
}

// checkKeyword rejects a keyword or URL parameter that the driver would misinterpret.
func checkKeyword(name, value string) error {
	lower := strings.ToLower(name)
	meant := foreignKeywords[lower]
	if meant == "" && lower != name && leadingKeyword.MatchString(lower+"=") {
		meant = lower
	}
	switch socket := strings.HasPrefix(value, "/") || strings.HasPrefix(value, "@"); {
	case meant != "":
		return fmt.Errorf("the DSN has the unsupported parameter %q: use %s", name, meant)
	case name == "sslmode" && value != "" && !slices.Contains(sslModes, value):
		return fmt.Errorf("the DSN has an invalid sslmode: use one of %s", strings.Join(sslModes, ", "))
	case name == "host" && !socket && !input.Host(value):
		return errInvalidHost
	case name == "host" && strings.Count(value, ":") == 1:
		return errPort
	case (name == "user" || name == "password") && unexpanded.MatchString(value):
		return errUnexpanded
	}
	return nil
}

// parseURL validates the part of a URL after postgres://, and returns the full URL. The driver ends the user
// name and password at the first @ or /, so the rest of a password that contains one would be sent
// elsewhere. An @ that can only belong to the password is escaped here.
func parseURL(rest string) (string, error) {
	user := ""
	if i := strings.IndexAny(rest, "@/"); i >= 0 && rest[i] == '@' {
		host := rest[i+1:]
		if end := strings.IndexAny(host, "/?"); end >= 0 {
			host = host[:end]
		}
		i += 1 + strings.LastIndexByte(host, '@')
		user, rest = strings.ReplaceAll(rest[:i], "@", "%40")+"@", rest[i+1:]
	}
	if path, _, _ := strings.Cut(rest, "?"); strings.Contains(path, "@") {
		return "", errors.New("the DSN has an @ after its host: in a name or password use %40 for @, %2F for /, %3F for ? and %25 for %")
	}
	if end := strings.IndexAny(rest+"/", "/?"); !input.Host(strings.TrimSpace(rest[:end])) {
		return "", errInvalidHost
	}
	if badEscape.MatchString(user + rest) {
		return "", errEscape
	}
	name, password, _ := strings.Cut(strings.TrimSuffix(user, "@"), ":")
	if unexpanded.MatchString(name) || unexpanded.MatchString(password) {
		return "", errUnexpanded
	}
	location, query, _ := strings.Cut(rest, "?")
	for parameter := range strings.SplitSeq(query, "&") {
		name, value, _ := strings.Cut(parameter, "=")
		value, err := url.PathUnescape(value)
		if err == nil {
			err = checkKeyword(name, strings.TrimSpace(value))
		}
		if err != nil {
			return "", err
		}
	}
	query = translateQuery(query)
	if query != "" {
		location += "?" + query
	}
	return "postgres://" + user + location, nil
}

// clientParameters configure the pool or the statement cache of Prisma or JDBC. The server would reject them.
var clientParameters = []string{
	"pgbouncer", "connection_limit", "pool_timeout", "socket_timeout", "statement_cache_size", "prepareThreshold",
}

// translateQuery rewrites the parameters of a Prisma or JDBC URL for the driver.
func translateQuery(query string) string {
	var kept []string
	parameters := strings.Split(query, "&")
	for _, parameter := range parameters {
		switch name, value, _ := strings.Cut(parameter, "="); {
		case slices.Contains(clientParameters, name), value == "" && (name == "schema" || name == "currentSchema"):
		case parameter == "schema=public" && slices.Contains(parameters, "pgbouncer=true"):
			// PgBouncer rejects a search path at startup, and this one is the default.
		case name == "schema": // one case-sensitive name
			kept = append(kept, "search_path=%22"+strings.NewReplacer(`"`, "%22%22", "%22", "%22%22").Replace(value)+"%22")
		case name == "currentSchema":
			kept = append(kept, "search_path="+value)
		default:
			kept = append(kept, parameter)
		}
	}
	return strings.Join(kept, "&")
}
