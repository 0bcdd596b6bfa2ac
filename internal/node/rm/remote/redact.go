package remote

import (
	"bytes"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// An undo must receive its action's result unchanged, but a credential must never reach the log or a
// backup. So if a result echoes a secret, the log gets a reference to the credential in its place,
// and the reference is resolved when the undo is sent. A reference is enclosed in NUL bytes, which
// valid JSON cannot contain.

var reference = regexp.MustCompile("\x00[^\x00]*\x00")

// references pairs each secret of a credential, escaped as in a JSON string, with its reference.
// The longest secrets come first, since one may contain another.
func references(credential http.Header) (pairs [][2]string) {
	for _, name := range slices.Sorted(maps.Keys(credential)) {
		for i, secret := range secretsOf(http.Header{name: credential[name]}) {
			quoted := quote(secret)
			pairs = append(pairs, [2]string{string(quoted[1 : len(quoted)-1]), "\x00" + name + ":" + strconv.Itoa(i) + "\x00"})
		}
	}
	slices.SortStableFunc(pairs, func(a, b [2]string) int { return len(b[0]) - len(a[0]) })
	return pairs
}

// withReferences replaces the secrets in a result, which must be valid JSON.
func withReferences(result []byte, credential http.Header) []byte {
	// Strings are escaped anew, so that each secret has one spelling.
	plain := replaceScalars(result, func(raw []byte) []byte {
		if raw[0] != '"' {
			return raw
		}
		return quote(unquote(raw))
	})
	var oldNew []string
	for _, pair := range references(credential) {
		oldNew = append(oldNew, pair[0], pair[1])
	}
	return []byte(strings.NewReplacer(oldNew...).Replace(string(plain)))
}

// hasReferences reports whether a result was changed by withReferences.
func hasReferences(result []byte) bool { return bytes.IndexByte(result, 0) >= 0 }

// resolveReferences reverses withReferences with the credential as it is now. A header that has been
// removed since is replaced by 0, which is valid both inside a string and as a number.
func resolveReferences(result []byte, credential http.Header) []byte {
	pairs := references(credential)
	return reference.ReplaceAllFunc(result, func(ref []byte) []byte {
		if i := slices.IndexFunc(pairs, func(pair [2]string) bool { return pair[1] == string(ref) }); i >= 0 {
			return []byte(pairs[i][0])
		}
		return []byte("0")
	})
}
