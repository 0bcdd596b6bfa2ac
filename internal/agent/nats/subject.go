package nats

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"
)

// maxSubjectBytes keeps a message within the server's default max_control_line of 4,096 bytes. The server
// closes a connection that exceeds it.
const maxSubjectBytes = 2048

// reservedPrefixes begin the subjects of the server's own APIs. A message to one of them would be executed as a
// request with the agent's permissions.
var reservedPrefixes = []string{"$JS.", "$JSC.", "$NRG.", "$SYS.", "_INBOX."}

// destination holds the fields of a message that are specific to NATS.
type destination struct {
	Subject string `json:"subject"`
}

// Check implements publish.Destination.
func (d destination) Check() error {
	if err := checkSubject(d.Subject); err != nil {
		return err
	}
	for _, prefix := range reservedPrefixes {
		if strings.HasPrefix(d.Subject, prefix) {
			return fmt.Errorf("subjects that start with %s are reserved for the server", prefix)
		}
	}
	return nil
}

func checkSubject(subject string) error {
	switch {
	case subject == "":
		return errors.New("subject is missing")
	case len(subject) > maxSubjectBytes:
		return fmt.Errorf("the subject has %d bytes; at most %d are allowed", len(subject), maxSubjectBytes)
	case strings.ContainsAny(subject, "*>"):
		return fmt.Errorf("subject %.128q has a wildcard: a message needs a literal subject", subject)
	case strings.ContainsFunc(subject, func(r rune) bool { return unicode.IsSpace(r) || unicode.IsControl(r) }):
		return fmt.Errorf("subject %.128q has whitespace or a control character", subject)
	case strings.Contains("."+subject+".", ".."):
		return fmt.Errorf("subject %.128q has an empty token: put single dots between its tokens", subject)
	}
	return nil
}

// matchesAny reports whether a literal subject matches one of the patterns.
func matchesAny(patterns []string, subject string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool { return matches(pattern, subject) })
}

// matches reports whether a literal subject matches a pattern, in which * is one token and > all the rest.
func matches(pattern, subject string) bool {
	for pattern != ">" {
		want, patternRest, morePattern := strings.Cut(pattern, ".")
		got, subjectRest, moreSubject := strings.Cut(subject, ".")
		if want != "*" && want != got || morePattern != moreSubject {
			return false
		}
		if !morePattern {
			break
		}
		pattern, subject = patternRest, subjectRest
	}
	return true
}
