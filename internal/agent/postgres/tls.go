package postgres

import (
	"errors"
	"log/slog"
	"net/url"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

var (
	sslModeKeyword = regexp.MustCompile(`(?:^|[\s?&])sslmode\s*=\s*'?([\w-]+)`)
	sslFileKeyword = regexp.MustCompile(`(?:^|[\s?&])ssl(?:rootcert|cert|key)\s*=`)
)

// withTLSFlags adds the keywords that --dsn-ca and --dsn-cert imply to a DSN.
func (s *Settings) withTLSFlags(dsn string) (string, error) {
	if !s.UsesTLS() {
		return dsn, nil
	}
	if sslFileKeyword.MatchString(dsn) {
		return "", errors.New("both the DSN and --dsn-ca or --dsn-cert name files for TLS: use only one of the two")
	}
	switch mode := sslModeKeyword.FindStringSubmatch(dsn); {
	case mode == nil:
		dsn = addKeyword(dsn, "sslmode", "verify-full")
	case mode[1] == "disable", mode[1] == "allow", mode[1] == "prefer":
		return "", errors.New("--dsn-ca and --dsn-cert require TLS, but the DSN's sslmode does not: remove it, or use verify-full")
	}
	if s.DSNCA != "" {
		dsn = addKeyword(dsn, "sslrootcert", s.DSNCA)
	}
	return dsn, nil
}

func addKeyword(dsn, name, value string) string {
	if !strings.HasPrefix(dsn, "postgres://") { // in front, because the last keyword may have an empty value
		return name + "='" + strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(value) + "' " + dsn
	}
	base, query, _ := strings.Cut(dsn, "?")
	return strings.TrimSuffix(base+"?"+name+"="+strings.ReplaceAll(url.QueryEscape(value), "+", "%20")+"&"+query, "&")
}

// useClientCertificate makes every host's connections present --dsn-cert, which is reloaded when it changes.
func (s *Settings) useClientCertificate(c *pgconn.Config, log *slog.Logger) error {
	if s.DSNCert == "" {
		return nil
	}
	files, err := s.TLS(log)
	if err != nil {
		return err
	}
	for _, host := range append([]*pgconn.FallbackConfig{{TLSConfig: c.TLSConfig}}, c.Fallbacks...) {
		if host.TLSConfig != nil { // nil for a Unix socket
			host.TLSConfig.GetClientCertificate = files.GetClientCertificate
		}
	}
	return nil
}
