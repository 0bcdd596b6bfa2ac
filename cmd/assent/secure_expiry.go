package main

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"time"
)

const expiryLayout = "2006-01-02 15:04 MST"

// expiry returns when the first of the certificates expires. That can be sooner than --valid-for
// says, because no certificate outlives its CA.
func (f fileSet) expiry() (first time.Time) {
	for _, content := range f {
		block, _ := pem.Decode(content)
		if block == nil {
			continue
		}
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil && (first.IsZero() || cert.NotAfter.Before(first)) {
			first = cert.NotAfter
		}
	}
	return first.UTC()
}

// describeExpiry spells out the unit, since "--valid-for 6m" may have been meant as six months.
func describeExpiry(expiry time.Time) string {
	left, unit, name := time.Until(expiry), time.Second, "seconds"
	switch {
	case left >= 48*time.Hour:
		unit, name = 24*time.Hour, "days"
	case left >= 2*time.Hour:
		unit, name = time.Hour, "hours"
	case left >= 2*time.Minute:
		unit, name = time.Minute, "minutes"
	}
	return fmt.Sprintf("Valid until %s (%d %s).", expiry.Format(expiryLayout), int64(left.Round(unit)/unit), name)
}
