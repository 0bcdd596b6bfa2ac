package login

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"regexp"
	"runtime"
	"strings"

	lru "github.com/hashicorp/golang-lru/v2"
	"go.yaml.in/yaml/v4"

	"github.com/assent-tx/assent/internal/node/auth/access"
	"github.com/assent-tx/assent/internal/text/input"
	"github.com/assent-tx/assent/internal/text/yamlfile"
)

const (
	maxFileBytes = 1 << 20
	maxWarnings  = 20 // per version of the file
)

// content mirrors the structure of the identities file.
type content struct {
	Identities []identity `yaml:"identities"`
	Issuers    []issuer   `yaml:"issuers"`
}

type identity struct {
	Name         string   `yaml:"name"`
	Roles        roleList `yaml:"roles,flow"`
	Tokens       []string `yaml:"tokens,omitempty"` // hashes, oldest first
	Certificates []string `yaml:"certificates,omitempty"`

	line int
}

// UnmarshalYAML records the line number for error messages.
func (id *identity) UnmarshalYAML(node *yaml.Node) error {
	type fields identity
	id.line = node.Line
	return node.Decode((*fields)(id))
}

type roleList []string

// UnmarshalYAML rejects [submit:bank,admin]. The author means one role for two services, but YAML reads it
// as two roles.
func (r *roleList) UnmarshalYAML(list *yaml.Node) error {
	for i := 1; i < len(list.Content); i++ {
		role, next := list.Content[i-1], list.Content[i]
		if strings.Contains(role.Value, ":") && next.Line == role.Line && next.Column == role.Column+len(role.Value)+1 {
			return fmt.Errorf("line %d: write a role with a scope in quotes", role.Line)
		}
	}
	return list.Decode((*[]string)(r))
}

type digest = [sha256.Size]byte

// table is the content of the identities file, indexed for lookup.
type table struct {
	tokens       map[digest]*access.Identity
	certificates map[string]*access.Identity
	issuers      map[string]*issuer
	verified     *lru.Cache[digest, verified]
	warnings     []string // about rules that will not match
}

// readPrivate reads a file, and rejects it if other users can access it. Read access for the group is
// allowed, because that is how secrets are mounted in containers.
func readPrivate(file string) ([]byte, error) {
	info, err := os.Stat(file)
	switch {
	case err != nil:
		return nil, err
	case !info.Mode().IsRegular():
		return nil, fmt.Errorf("%s is not a file: specify the identities file itself", file)
	case info.Mode().Perm()&0o026 != 0 && runtime.GOOS != "windows":
		return nil, fmt.Errorf("other users may read or change %s (mode %o): run chmod 600 %[1]s", file, info.Mode().Perm())
	}
	return input.ReadFile(file, maxFileBytes)
}

var (
	// validName excludes "#", which appears in the name of every JWT identity.
	validName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._@-]{0,63}$`)
	anyToken  = regexp.MustCompile(tokenPrefix + `[0-9a-f]{64}`)
)

const nameHint = "write 1 to 64 letters, digits and . _ @ -"

// decode returns the document, with the reader's corrections applied, and its content. The document
// is nil if the text is empty.
func decode(text []byte) (doc *yaml.Node, c content, err error) {
	if at := anyToken.FindIndex(text); at != nil { // checked first, so that no other error quotes the token
		return nil, c, fmt.Errorf("line %d contains a plaintext token: write its hash (sha256:...), as assent token new does",
			1+bytes.Count(text[:at[0]], []byte("\n")))
	}
	if doc, err = yamlfile.Parse(text); doc != nil {
		err = yamlfile.Decode(doc, &c)
	}
	return doc, c, err
}

func parse(text []byte) (*table, error) {
	doc, c, err := decode(text)
	switch {
	case err != nil:
		return nil, err
	case doc == nil:
		return nil, errors.New("it is empty: add an identity with assent token new")
	}
	return c.table()
}

func (c content) table() (*table, error) {
	cache, err := lru.New[digest, verified](maxVerified)
	if err != nil {
		return nil, err
	}
	t := &table{
		tokens:       map[digest]*access.Identity{},
		certificates: map[string]*access.Identity{},
		issuers:      map[string]*issuer{},
		verified:     cache,
	}
	lines := map[string]int{}
	for _, id := range c.Identities {
		switch first, listed := lines[id.Name]; {
		case !validName.MatchString(id.Name):
			return nil, fmt.Errorf("line %d: the identity has no valid name: %s", id.line, nameHint)
		case listed:
			return nil, fmt.Errorf("line %d: identity %q appears twice: merge it with the one on line %d", id.line, id.Name, first)
		}
		lines[id.Name] = id.line
		if err := t.addIdentity(id); err != nil {
			return nil, fmt.Errorf("line %d: identity %q: %w", id.line, id.Name, err)
		}
	}
	for n := range c.Issuers {
		from := &c.Issuers[n]
		if err := t.addIssuer(from); err != nil {
			return nil, fmt.Errorf("line %d: issuer %d: %w", from.line, n+1, err)
		}
		for n := range from.Rules {
			if err := t.addRule(from, &from.Rules[n]); err != nil {
				return nil, fmt.Errorf("line %d: rule %d: %w", from.Rules[n].line, n+1, err)
			}
		}
	}
	return t, nil
}

func (t *table) addIdentity(id identity) error {
	roles, err := access.Parse(id.Roles...)
	if err != nil {
		return err
	}
	for i, text := range id.Tokens {
		digits, isHash := strings.CutPrefix(text, hashPrefix)
		sum, err := hex.DecodeString(digits)
		if !isHash || err != nil || len(sum) != sha256.Size {
			return fmt.Errorf("token %d is not a hash: write sha256: and 64 hexadecimal digits, as assent token new does", i+1)
		}
		if other := t.tokens[digest(sum)]; other != nil {
			return fmt.Errorf("token %d is already listed for %q: create another with assent token new", i+1, other.Name)
		}
		t.tokens[digest(sum)] = &access.Identity{Name: id.Name, By: "token", Roles: roles}
	}
	caller := &access.Identity{Name: id.Name, By: "certificate", Roles: roles}
	for _, name := range id.Certificates {
		if name == "" || strings.ContainsAny(name, "* ") {
			return fmt.Errorf("certificate %.80q: write one DNS or URI name (SAN) in full", name)
		}
		if !isURI(name) {
			name = strings.ToLower(name)
		}
		if other := t.certificates[name]; other != nil {
			return fmt.Errorf("certificate %.80q is already listed for %q: list it once", name, other.Name)
		}
		t.certificates[name] = caller
	}
	return nil
}
