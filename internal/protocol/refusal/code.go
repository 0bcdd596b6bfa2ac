// Package refusal defines the code and the position with which a service tells programs why it has refused, and what.
package refusal

import (
	"errors"
	"fmt"
	"strings"
)

// MaxCodeBytes limits the length of a code.
const MaxCodeBytes = 64

// ValidCode reports whether code has the syntax of a code, which needs no escaping in JSON, SQL, pages or terminals.
func ValidCode(code string) bool {
	return code != "" && len(code) <= MaxCodeBytes && !strings.ContainsFunc(code, func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && r != '_' && r != '.' && r != '-'
	})
}

// CheckCode returns an error that states the syntax, unless code is valid.
func CheckCode(code string) error {
	if ValidCode(code) {
		return nil
	}
	return fmt.Errorf("the code %.80q must be 1 to %d ASCII letters, digits, '_', '.' or '-', such as out_of_stock", code, MaxCodeBytes)
}

// Accept returns a code that a service has sent, or "" if it is invalid. The refusal counts either way.
func Accept(code string) string {
	if !ValidCode(code) {
		return ""
	}
	return code
}

// CodeOf returns the code of the refusal that err wraps, or "".
func CodeOf(err error) string {
	var coded interface{ RefusalCode() string }
	if !errors.As(err, &coded) {
		return ""
	}
	return Accept(coded.RefusalCode())
}
