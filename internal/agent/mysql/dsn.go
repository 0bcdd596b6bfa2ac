package mysql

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
	"time"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/text/input"
)

const (
	dsnExample     = "mysql://user:password@host:3306/database"
	defaultPort    = "3306"
	connectTimeout = 10 * time.Second
)

// dsn is what the agent takes from a DSN in any of the supported forms.
type dsn struct {
	user, password   string
	network, address string
	database         string

	tls         tlsMode
	cleartext   bool // the account's authentication plugin needs the password itself
	collation   string
	changedRows string // the ignored parameter that asks for counts of changed rows, if any
	timeout     time.Duration
	variables   map[string]string // session variables, with their values as SQL
}

var (
	anyScheme = regexp.MustCompile(`^([A-Za-z][\w.-]*)(?:\+[\w.-]+)?://`)
	schemes   = []string{"mysql", "mariadb", "mysql2"}
	// goForm matches the Go driver's DSN, whose password is not escaped and may contain any character.
	goForm     = regexp.MustCompile(`^(?:(.*)@)?(?:(tcp[46]?|unix)(?:\(([^)]*)\))?)?/([^/?@]*)(?:\?(.*))?$`)
	unexpanded = regexp.MustCompile(`^\$\{\w+\}$`)
	// passwordParameter matches a URL, without its scheme, that has a host and the parameter password.
	passwordParameter = regexp.MustCompile(`^[^@/?()]+/[^@?]*\?(?:.*&)?password=`)

	errUnreadableDSN = errors.New("the DSN cannot be read: use a mysql:// or JDBC URL, or the Go driver's form with tcp(host:3306)/database")
)

// parseDSN reads a URL, a JDBC URL or a DSN of the Go driver. Errors never contain the text, because any part of a
// malformed DSN may be a piece of its password.
func parseDSN(text string) (*dsn, error) {
	text = agent.CleanDSN(text)
	scheme := anyScheme.FindStringSubmatch(text)
	rest := text
	if scheme != nil {
		if !slices.Contains(schemes, strings.ToLower(scheme[1])) {
			return nil, errors.New("the DSN is a URL for another kind of database: it must begin with mysql:// or mariadb://")
		}
		rest = text[len(scheme[0]):]
	}
	d := &dsn{network: "tcp", timeout: connectTimeout, variables: map[string]string{}}
	var parameters url.Values
	var err error
	switch parts := goForm.FindStringSubmatch(rest); {
	case scheme != nil && passwordParameter.MatchString(rest): // a password with @/ would match goForm
		parameters, err = d.readURL("mysql://" + rest)
	case parts != nil: // some tools put mysql:// before this form, and then escape the password
		parameters, err = d.readGoForm(parts, scheme != nil)
	case scheme != nil, strings.Contains(rest, "@") && !strings.ContainsAny(rest, "();") && !strings.Contains(rest, "://"):
		parameters, err = d.readURL("mysql://" + rest)
	default:
		err = errUnreadableDSN
	}
	if err == nil {
		err = d.readParameters(parameters)
	}
	switch {
	case err != nil:
		return nil, err
	case unexpanded.MatchString(d.user), unexpanded.MatchString(d.password), unexpanded.MatchString(d.database):
		return nil, errors.New("the DSN contains an unexpanded variable such as ${NAME}: replace it with its value")
	case d.user == "":
		return nil, errors.New("the DSN names no user")
	case d.database == "":
		return nil, errors.New("the DSN names no database: add /NAME after the address; the agent keeps its tables there")
	}
	return d, nil
}

func (d *dsn) readURL(text string) (url.Values, error) {
	// JDBC URLs carry the password as a parameter, where an @ is usually not escaped.
	if base, query, _ := strings.Cut(text, "?"); strings.Contains("&"+query, "&password=") {
		text = base + "?" + strings.ReplaceAll(query, "@", "%40")
	}
	u, err := agent.ParseURL(text, defaultPort, "mysql")
	if err != nil {
		return nil, err
	}
	if len(u.Hosts) != 1 {
		return nil, errors.New("the DSN must name exactly one host, because a prepared branch can be finished only on the server that holds it")
	}
	d.user, d.password, d.address, d.database = u.User, u.Password, u.Hosts[0], u.Path
	return u.Query, nil
}

func (d *dsn) readGoForm(parts []string, escaped bool) (url.Values, error) {
	errEscape := errors.New("the DSN has a % that is not a valid escape: use %25")
	d.user, d.password, _ = strings.Cut(parts[1], ":")
	d.network, d.address, d.database = cmp.Or(parts[2], "tcp"), parts[3], parts[4]
	fields := []*string{&d.database}
	if escaped {
		fields = append(fields, &d.user, &d.password)
	}
	for _, field := range fields {
		var err error
		if *field, err = url.PathUnescape(*field); err != nil {
			return nil, errEscape
		}
	}
	if d.network == "unix" {
		d.address = cmp.Or(d.address, "/tmp/mysql.sock") // the driver's default
	} else {
		host, port, err := net.SplitHostPort(d.address)
		if err != nil {
			host, port = strings.Trim(d.address, "[]"), defaultPort
		}
		if _, err := strconv.ParseUint(port, 10, 16); err != nil || !input.Host(host) || strings.Contains(host, ",") {
			return nil, errors.New("the DSN has an invalid address: use tcp(host:port) with one host, and replace any variable with its value")
		}
		d.address = net.JoinHostPort(cmp.Or(host, "127.0.0.1"), port)
	}
	parameters := url.Values{}
	for parameter := range strings.FieldsFuncSeq(parts[5], func(r rune) bool { return r == '&' }) {
		name, value, _ := strings.Cut(parameter, "=")
		value, err := url.QueryUnescape(value)
		if err != nil {
			return nil, errEscape
		}
		parameters.Add(name, value)
	}
	return parameters, nil
}

// ignoredParameters configure how other clients convert values or manage connections. The agent makes those
// choices itself, so an application's DSN works unchanged.
var ignoredParameters = strings.Fields(`
	allowallfiles allowmultiqueries allownativepasswords allowpublickeyretrieval autocommit autoreconnect cacheprepstmts
	cacheresultsetmetadata cacheserverconfiguration characterencoding charactersetresults charset checkconnliveness
	columnswithalias compress connectionattributes connectionlimit connectiontimezone createdatabaseifnotexist
	elidesetautocommits encoding interpolateparams loc maintaintimestats maxallowedpacket maxreconnects multistatements
	parsetime permitmysqlscheme pool pooltimeout prepstmtcachesize prepstmtcachesqllimit readtimeout reconnect rejectreadonly
	rewritebatchedstatements servertimezone sockettimeout tcpkeepalive timetruncate timezone tinyint1isbit tinyint1isbool
	usecompression usejdbccomplianttimezoneshift uselegacydatetimecode uselocalsessionstate useserverprepstmts
	useunicode writetimeout zerodatetimebehavior`)

// readParameters applies a DSN's parameters. Clients spell the same one as sslMode, ssl-mode or ssl_mode.
func (d *dsn) readParameters(parameters url.Values) error {
	tlsParameters := map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		value := parameters[name][len(parameters[name])-1]
		var err error
		switch key := strings.ToLower(strings.NewReplacer("-", "", "_", "").Replace(name)); key {
		case "user":
			d.user = value
		case "password":
			d.password = value
		case "socket", "unixsocket", "localsocket":
			d.network, d.address = "unix", value
		case "tls", "sslmode", "ssl", "usessl", "requiressl", "verifyservercertificate", "trustservercertificate", "allowfallbacktoplaintext":
			tlsParameters[key] = strings.ToLower(value)
		case "sslca", "sslcert", "sslkey", "serversslcert", "trustcertificatekeystoreurl", "clientcertificatekeystoreurl":
			err = errors.New("the DSN names a certificate file: use --dsn-ca, --dsn-cert and --dsn-key instead")
		case "allowcleartextpasswords":
			d.cleartext = isTrue(value)
		case "useaffectedrows", "clientfoundrows": // opposites
			if isTrue(value) == (key == "useaffectedrows") {
				d.changedRows = name
			}
		case "collation", "connectioncollation":
			if strings.HasPrefix(value, "utf8mb4_") && plainValue.MatchString(value) { // sessions always use that character set
				d.collation = value
			}
		case "timeout", "connecttimeout": // a bare number is in seconds for some clients and milliseconds for others
			if timeout, err := time.ParseDuration(value); err == nil && timeout > 0 {
				d.timeout = timeout
			}
		case "sessionvariables":
			for _, assignment := range assignments.FindAllString(value, -1) {
				name, value, _ := strings.Cut(assignment, "=")
				err = cmp.Or(err, d.setVariable(strings.TrimSpace(name), strings.TrimSpace(value), false))
			}
		default:
			if name == "time_zone" || !slices.Contains(ignoredParameters, key) {
				// With a password among the parameters, an unknown name may be the part of the password after an &. An
				// error must then not quote the name.
				err = d.setVariable(name, value, !parameters.Has("password"))
			}
		}
		if err != nil {
			return err
		}
	}
	var err error
	d.tls, err = tlsModeOf(tlsParameters)
	return err
}

var (
	assignments   = regexp.MustCompile(`(?:'[^']*'|[^,;'])+`)
	variableName  = regexp.MustCompile(`^[a-z]+(?:_[a-z0-9]+)+$`)
	parameterName = regexp.MustCompile(`^[A-Za-z][\w.-]{0,40}$`)
	plainValue    = regexp.MustCompile(`^\w+$`)
)

// setVariable adds a session variable. mayQuote allows an error to contain the name.
func (d *dsn) setVariable(name, value string, mayQuote bool) error {
	switch {
	case !variableName.MatchString(name) && mayQuote && parameterName.MatchString(name):
		return fmt.Errorf("the DSN has the unsupported parameter %q: remove it", name)
	case !variableName.MatchString(name):
		return errors.New("the DSN has an unsupported parameter: remove it, or write %26 for an & in a password")
	case strings.HasPrefix(name, "character_set_"):
		return errors.New("the DSN sets a character_set_ variable: remove it, because the agent always uses utf8mb4")
	case name == "sql_log_bin":
		return errors.New("the DSN sets sql_log_bin: remove it, because replicas must receive every branch")
	case name == "time_zone":
		value = strings.ReplaceAll(value, " ", "+") // an unescaped '+02:00'
	}
	if !plainValue.MatchString(value) {
		value = string(appendString(nil, []byte(strings.Trim(value, `'"`))))
	}
	d.variables[name] = value
	return nil
}

func isTrue(value string) bool { return value == "1" || strings.EqualFold(value, "true") }
