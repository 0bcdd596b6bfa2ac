package input

import (
	"errors"
	"regexp"
	"strings"
)

var tokenLabel = regexp.MustCompile(`(?i)^(authorization\s*:|bearer[\s\p{Z}])`)

// Token returns the API token in pasted text, without quotes, invisible characters at its ends, or a
// leading "Authorization:" or "Bearer". An error continues a sentence whose subject is the token, and
// never contains the text.
func Token(s string) (string, error) {
	token := Value(s)
	for range 2 {
		token = Value(tokenLabel.ReplaceAllString(token, ""))
	}
	switch {
	case token == "":
		return "", errors.New("is empty: create one with assent token new")
	case strings.HasPrefix(token, "sha256:"):
		return "", errors.New("is the hash from the identities file: use the token that assent token new printed")
	case strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' }):
		return "", errors.New("contains spaces, line breaks or non-ASCII characters: provide the token alone")
	}
	return token, nil
}

var uuid = regexp.MustCompile(`(?:^|[^0-9a-f])([0-9a-f]{8})-?([0-9a-f]{4})-?([0-9a-f]{4})-?([0-9a-f]{4})-?([0-9a-f]{12})(?:$|[^0-9a-f])`)

// TransactionID returns the canonical form of the transaction id in pasted text. The id may be in upper
// case, lack its hyphens, or be part of an Idempotency-Key, a URL or a log field. Text with no id or with
// several is returned as Value returns it, for the caller to reject.
func TransactionID(s string) string {
	s = Value(s)
	lower := strings.ToLower(s)
	at := uuid.FindStringSubmatchIndex(lower)
	if at == nil || uuid.MatchString(lower[at[len(at)-1]:]) {
		return s
	}
	return string(uuid.ExpandString(nil, "$1-$2-$3-$4-$5", lower, at))
}

// WholeTransactionID is TransactionID for the id of a new transaction, which must be the whole text.
// Otherwise "ID-1" and "ID-2" would name one transaction, and the second would never run.
func WholeTransactionID(s string) string {
	s = Value(s)
	if id := TransactionID(s); strings.EqualFold(s, id) || strings.EqualFold(s, strings.ReplaceAll(id, "-", "")) {
		return id
	}
	return s
}
