package wire

import "time"

// MaxCertificateNotice is how long before its expiry a certificate is reported, at most.
const MaxCertificateNotice = 14 * 24 * time.Hour

// CertificateNotice returns how long before its expiry a certificate is reported. Issuers of short-lived certificates
// renew them after half or two thirds of their lifetime. So a certificate is reported only in the last quarter, or
// theirs would be reported all the time.
func CertificateNotice(lifetime time.Duration) time.Duration {
	return min(lifetime/4, MaxCertificateNotice)
}

// IssuersFlag is the Flag of the UnusableFile that reports JWT issuers whose keys cannot be fetched.
const IssuersFlag = "--identities (issuers)"
