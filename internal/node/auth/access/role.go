// Package access defines what an identity may do: its roles, and the services to which they apply.
// internal/node/auth/login authenticates callers, and internal/node/server defines the role that each request requires.
package access

import (
	"fmt"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Role is a single role, or a set of roles combined with |.
type Role uint8

// The roles.
const (
	Submit     Role = 1 << iota // run transactions at the services in scope
	Register                    // register and remove the services in scope
	Credential                  // use the provider credentials in scope in a registration
	Read                        // read everything except data
	ReadData                    // Read, plus payloads, results and participants' error texts
	Operate                     // Read, plus repair actions
	Admin                       // everything
)

const scoped = Submit | Register | Credential

var known = []struct {
	name           string
	role, includes Role
}{
	{"submit", Submit, 0},
	{"register", Register, 0},
	{"credential", Credential, 0},
	{"read", Read, 0},
	{"read-data", ReadData, Read},
	{"operate", Operate, Read},
	{"admin", Admin, ^Role(0)},
}

// String returns the role names in the form "submit or operate".
func (r Role) String() string {
	var names []string
	for _, k := range known {
		if r&k.role != 0 {
			names = append(names, k.name)
		}
	}
	return strings.Join(names, " or ")
}

// Roles holds the grants of an identity. A nil value allows nothing.
type Roles []grant

type grant struct {
	roles  Role
	name   string
	prefix bool // name is a prefix; the empty prefix matches every name
}

// All returns roles that allow everything.
func All() Roles { return Roles{{roles: ^Role(0), prefix: true}} }

// Parse parses roles such as "read" and "submit:bank-*,hotel".
func Parse(texts ...string) (Roles, error) {
	var roles Roles
	for _, text := range texts {
		name, scope, limited := strings.Cut(text, ":")
		var role Role
		for _, k := range known {
			if k.name == strings.TrimSpace(name) {
				role = k.role | k.includes
			}
		}
		switch {
		case role == 0:
			return nil, fmt.Errorf(`%.12q is not a valid role: use %v; put a role for several services in quotes, like "submit:bank-*,hotel"`,
				name, ^Role(0))
		case !limited:
			scope = "*"
		case role&^scoped != 0:
			return nil, fmt.Errorf("role %.80q: only %v can be limited to names", text, scoped)
		}
		for pattern := range strings.SplitSeq(scope, ",") {
			g := grant{roles: role}
			g.name, g.prefix = strings.CutSuffix(strings.TrimSpace(pattern), "*")
			if all := g.prefix && g.name == ""; !all && wire.CheckServiceName(g.name) != nil {
				return nil, fmt.Errorf("role %.80q: use names, or prefixes ending in *, like submit:bank-*,hotel", text)
			}
			roles = append(roles, g)
		}
	}
	return roles, nil
}

// Has reports whether one of the roles is held, with any scope.
func (r Roles) Has(oneOf Role) bool {
	for _, g := range r {
		if g.roles&oneOf != 0 {
			return true
		}
	}
	return false
}

// Covers reports whether one of the roles is held for this name.
func (r Roles) Covers(oneOf Role, name string) bool {
	for _, g := range r {
		if g.roles&oneOf != 0 && (name == g.name || g.prefix && strings.HasPrefix(name, g.name)) {
			return true
		}
	}
	return false
}

// Identity is an authenticated caller.
type Identity struct {
	Name string
	By   string // authentication method: token, certificate or jwt
	Roles
}
