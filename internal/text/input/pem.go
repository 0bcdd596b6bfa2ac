package input

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// PEM repairs the line structure of a PEM file. The input may be indented as in YAML, enclosed in quotes, on
// one line with \n escapes as in JSON, quoted in an email, or concatenated without a line break.
func PEM(raw []byte) []byte {
	text, err := Text(raw)
	if err != nil {
		return raw // not text, so not PEM
	}
	text = bytes.ReplaceAll(text, []byte(bom), nil)
	text = bytes.ReplaceAll(bytes.ReplaceAll(text, []byte(`\r`), nil), []byte(`\n`), []byte("\n"))
	text = bytes.ReplaceAll(text, []byte("----------BEGIN "), []byte("-----\n-----BEGIN "))
	var b bytes.Buffer
	for line := range bytes.Lines(text) {
		b.Write(bytes.TrimFunc(line, func(r rune) bool { return isInvisible(r) || strings.ContainsRune(`"'>,`, r) }))
		b.WriteByte('\n')
	}
	return b.Bytes()
}

// certStart matches a line that starts a certificate, even a damaged one. It ignores comments.
var certStart = regexp.MustCompile(`(?m)^[^#\n]*BEGIN (?:X509 |TRUSTED )?CERTIFICATE(?:[^ \w]|$)`)

// AddAuthorities adds all certificates of a PEM file to pool, and fails if any is damaged. Otherwise the
// damage would go unnoticed until a certificate signed by that CA is rejected.
func AddAuthorities(pool *x509.CertPool, raw []byte) error {
	rest := PEM(raw)
	wanted := len(certStart.FindAll(rest, -1))
	if wanted == 0 {
		return errors.New("it contains no certificate in PEM format, which begins with -----BEGIN CERTIFICATE-----")
	}
	found := 0
	for {
		var block *pem.Block
		block, rest = pem.Decode(rest)
		if block == nil {
			break
		}
		if !strings.HasSuffix(block.Type, "CERTIFICATE") {
			continue // for example, a key in the same file
		}
		found++
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return fmt.Errorf("certificate %d of %d cannot be read: %w", found, wanted, err)
		}
		pool.AddCert(cert)
	}
	if found != wanted {
		return fmt.Errorf("only %d of its %d certificates can be read: copy the others again, with their BEGIN and END lines", found, wanted)
	}
	return nil
}
