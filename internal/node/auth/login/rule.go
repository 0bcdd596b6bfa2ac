package login

import (
	"encoding/json"
	"fmt"
	"math/big"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/assent-tx/assent/internal/node/auth/access"
	"github.com/assent-tx/assent/internal/text/input"
)

// rule grants roles to JWTs whose claim equals Value, or is a list that contains it.
type rule struct {
	Claim string   `yaml:"claim"`
	Value string   `yaml:"value"`
	Roles roleList `yaml:"roles"`

	line    int
	granted access.Roles
}

// UnmarshalYAML records the line number for error messages.
func (r *rule) UnmarshalYAML(node *yaml.Node) error {
	type fields rule
	r.line = node.Line
	return node.Decode((*fields)(r))
}

// matches reports whether the rule applies to claims, whose numbers must be json.Number.
func (r *rule) matches(claims map[string]any) bool {
	found := claim(claims, r.Claim)
	if matches(found, r.Value) {
		return true
	}
	if !r.onScopes() {
		return false // a space in any other claim is part of a name: "Domain Admins" is not "Admins"
	}
	if text, ok := found.(string); ok {
		var scopes []any
		for scope := range strings.SplitSeq(text, " ") {
			scopes = append(scopes, scope)
		}
		found = scopes
	}
	required := strings.Fields(r.Value)
	return len(required) > 0 && !slices.ContainsFunc(required, func(scope string) bool { return !matches(found, scope) })
}

// onScopes reports whether the claim is one that issuers write as a space-separated list (RFC 8693, section 4.2).
func (r *rule) onScopes() bool { return r.Claim == "scope" || r.Claim == "scp" }

// claim returns the claim at a dotted path. The names along the path may themselves contain dots, as in
// kubernetes.io.namespace.
func claim(claims map[string]any, path string) any {
	if v, ok := claims[path]; ok {
		return v
	}
	for i, c := range path {
		if inner, ok := claims[path[:i]].(map[string]any); ok && c == '.' {
			if v := claim(inner, path[i+1:]); v != nil {
				return v
			}
		}
	}
	return nil
}

func matches(claim any, value string) bool {
	switch c := claim.(type) {
	case string:
		return c == value
	case bool:
		return strings.EqualFold(strconv.FormatBool(c), value) // YAML also has True and TRUE
	case json.Number:
		got, want := number(string(c)), number(value)
		return got != nil && want != nil && got.Cmp(want) == 0
	case []any:
		return slices.ContainsFunc(c, func(v any) bool { return matches(v, value) })
	}
	return false
}

// jsonNumber limits the digits, so that a comparison stays cheap.
var jsonNumber = regexp.MustCompile(`^-?(0|[1-9]\d{0,99})(\.\d{1,100})?([eE][-+]?\d{1,3})?$`)

// number parses text exactly, and returns nil if it is not a number. A float64 would make neighboring 64-bit
// ids compare equal.
func number(text string) *big.Rat {
	if !jsonNumber.MatchString(text) {
		return nil
	}
	n, _ := new(big.Rat).SetString(text)
	return n
}

var (
	pathSyntax = regexp.MustCompile(`^[$.]|\.$|\[.*\]`)
	variable   = regexp.MustCompile(`\$\{.*\}|\{\{.*\}\}`)
)

// mismatchWarning explains why the rule will not match the JWTs that it was written for, or returns "". Such a
// rule grants too little rather than too much, so it is a warning and the file stays usable.
func (r *rule) mismatchWarning(from *issuer) string {
	switch {
	case r.Claim != input.Value(r.Claim), r.Value != input.Value(r.Value):
		return "its claim or value has spaces, quotes or invisible characters around it: remove them"
	case pathSyntax.MatchString(r.Claim):
		return "its claim is not a path of names: write it like realm_access.roles, without $ or brackets"
	case variable.MatchString(r.Value):
		return "its value has a variable, which is not expanded: write the value itself"
	case strings.Contains(r.Value, "*") && !r.onScopes(): // some issuers have scopes such as read:*
		return "* in its value is not a wildcard: write one rule for each value"
	case strings.Contains(r.Value, ",") && r.onScopes():
		return "scopes are not separated by commas: write one rule for each, or use spaces to require all of them"
	case r.Claim == "iss" && r.Value != from.URL:
		return fmt.Sprintf("iss is always %q here: use that value, or another claim", from.URL)
	case slices.Contains([]string{"exp", "iat", "nbf"}, r.Claim) && number(r.Value) == nil:
		return r.Claim + " is a number, and rules only test for equality: use another claim"
	case r.Claim == "email_verified" && !strings.EqualFold(r.Value, "true") && from.NameClaim == "email":
		return "only JWTs with a verified email address are accepted: write the value true"
	}
	return ""
}
