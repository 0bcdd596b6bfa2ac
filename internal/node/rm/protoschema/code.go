package protoschema

import (
	"regexp"
	"strconv"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/code"
)

var (
	// codeSpelling captures a code without its qualifiers, as in grpc::statuscode::notfound, codenotfound or code(400).
	codeSpelling   = regexp.MustCompile(`^(?:[a-z]+(?:\.|::))*(?:(?:code)?([a-z]+)|code\((\d+)\))$`)
	withoutDivider = strings.NewReplacer("_", "", "-", "")
)

// ParseCode reads a number, or a gRPC status code as any language spells it: NOT_FOUND, NotFound or codes.NotFound.
func ParseCode(text string) (number uint32, ok bool) {
	if match := codeSpelling.FindStringSubmatch(withoutDivider.Replace(strings.ToLower(text))); match != nil {
		text = match[1] + match[2]
	}
	if text == "canceled" { // only Go has this spelling
		return uint32(code.Code_CANCELLED), true
	}
	for name, value := range code.Code_value {
		if strings.EqualFold(withoutDivider.Replace(name), text) {
			return uint32(value), true
		}
	}
	n, err := strconv.ParseUint(text, 10, 32)
	return uint32(n), err == nil
}
