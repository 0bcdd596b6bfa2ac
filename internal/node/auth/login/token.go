package login

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"go.yaml.in/yaml/v4"

	"github.com/assent-tx/assent/internal/node/durable"
)

const (
	tokenPrefix = "assent_" // lets secret scanners recognize a token
	hashPrefix  = "sha256:"
	maxTokens   = 2 // per identity, enforced by AddToken: the old token and the new one
)

// NewToken returns a new token and its hash in the format of the identities file. The token has 256 random
// bits, so a plain hash is sufficient.
func NewToken() (token, hash string) {
	var secret [32]byte
	_, _ = rand.Read(secret[:]) // never fails
	token = tokenPrefix + hex.EncodeToString(secret[:])
	return token, hashOf(token)
}

func hashOf(token string) string {
	sum := sha256.Sum256([]byte(token))
	return hashPrefix + hex.EncodeToString(sum[:])
}

// Identity is an entry of an identities file.
type Identity struct {
	Roles  []string
	Hashes []string // of its tokens
}

// FindIdentity returns the entry with a name, or nil if the file has none.
func FindIdentity(file, name string) (*Identity, error) {
	text, err := readPrivate(file)
	if err != nil {
		return nil, err
	}
	_, c, err := decode(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	for _, id := range c.Identities {
		if id.Name == name {
			return &Identity{Roles: id.Roles, Hashes: id.Tokens}, nil
		}
	}
	return nil, nil //nolint:nilnil // not listed
}

// HasToken reports whether a token is one of the identity's.
func (id *Identity) HasToken(token string) bool { return slices.Contains(id.Hashes, hashOf(token)) }

// HasRoles reports whether the identity has exactly these roles.
func (id *Identity) HasRoles(roles []string) bool { return sameRoles(id.Roles, roles) }

func sameRoles(a, b []string) bool {
	return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
}

// Entry returns the text of an identities file with a single identity.
func Entry(name string, roles []string, hash string) ([]byte, error) {
	return edit(nil, name, addToken(roles, hash))
}

// AddToken adds a token hash to an identity. It creates the identity and the file if they do not exist.
func AddToken(file, name string, roles []string, hash string) error {
	return rewrite(file, name, addToken(roles, hash))
}

func addToken(roles []string, hash string) change {
	return func(id *identity, exists bool) error {
		switch {
		case !exists && len(roles) == 0:
			return errors.New("a new identity needs a role: add --role")
		case !exists:
			id.Roles = roles
		case len(roles) > 0 && !sameRoles(roles, id.Roles):
			return fmt.Errorf("all tokens of %s share its roles, %q: omit --role, or change the roles in the file", id.Name, id.Roles)
		case len(id.Tokens) >= maxTokens:
			return fmt.Errorf("%s has %d tokens already: first run assent token revoke %[1]s --old", id.Name, len(id.Tokens))
		}
		id.Tokens = append(id.Tokens, hash)
		return nil
	}
}

// RevokeTokens removes all but the newest keep tokens of an identity, and returns the number removed.
func RevokeTokens(file, name string, keep int) (revoked int, err error) {
	err = rewrite(file, name, func(id *identity, exists bool) error {
		if !exists {
			return errors.New("there is no identity with this name")
		}
		revoked = max(len(id.Tokens)-keep, 0)
		id.Tokens = id.Tokens[revoked:]
		return nil
	})
	return revoked, err
}

// change initializes a new identity, or modifies the tokens of an existing one.
type change func(id *identity, exists bool) error

// rewrite applies a change and replaces the file durably. The temporary file also serves as a lock
// against concurrent writers.
func rewrite(file, name string, apply change) error {
	if target, err := filepath.EvalSymlinks(file); err == nil {
		file = target
	}
	temporary, err := os.OpenFile(file+".new", os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("another command is changing %s: try again, or remove %[1]s.new if none is", file)
	} else if err != nil {
		return err
	}
	next := &durable.Draft{File: temporary, Target: file}
	defer next.Discard()
	text, err := readPrivate(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if text, err = edit(text, name, apply); err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	if old, err := os.Stat(file); err == nil { // the node must still be able to read the file after root edits it
		if err := errors.Join(KeepOwner(next.File, old), next.Chmod(old.Mode().Perm())); err != nil {
			return err
		}
	}
	if _, err := next.Write(text); err != nil {
		return err
	}
	return durable.Commit(next)
}

// edit applies a change to the file's text, and preserves its comments and order.
func edit(text []byte, name string, apply change) ([]byte, error) {
	doc, c, err := decode(text)
	if err == nil && doc == nil {
		doc, c, err = decode(append(text, "\nidentities:\n"...))
	}
	if err != nil {
		return nil, err
	}
	if _, err := c.table(); err != nil {
		return nil, err
	}
	if err := editList(listAt(doc.Content[0], "identities"), name, apply); err != nil {
		return nil, err
	}
	out, err := encode(doc, false)
	if err == nil && len(out) > maxFileBytes {
		// Use compact indentation, so that reformatting alone cannot prevent a revocation.
		out, err = encode(doc, true)
	}
	switch {
	case err != nil:
		return nil, err
	case len(out) > maxFileBytes:
		return nil, fmt.Errorf("it would grow to %d bytes, and a node reads at most %d, so it was not changed: "+
			"remove unused identities in an editor, or let callers log in with JWTs", len(out), maxFileBytes)
	}
	_, err = parse(out)
	return out, err
}

func encode(doc *yaml.Node, compact bool) ([]byte, error) {
	return yaml.Dump(doc, yaml.WithV3Defaults(), yaml.WithIndent(2), yaml.WithLineWidth(-1), yaml.WithCompactSeqIndent(compact))
}

func editList(list *yaml.Node, name string, apply change) error {
	for _, entry := range list.Content {
		var id identity
		if err := entry.Decode(&id); err != nil {
			return err
		}
		if id.Name == name && name != "" {
			if err := apply(&id, true); err != nil {
				return err
			}
			return listAt(entry, "tokens").Encode(id.Tokens)
		}
	}
	id, entry := identity{Name: name}, &yaml.Node{}
	if err := apply(&id, false); err != nil {
		return err
	}
	list.Content, list.Style = append(list.Content, entry), 0
	return entry.Encode(id)
}

// listAt returns the list under key, and creates it if needed. Both the mapping and the list may be empty
// (null) in the file.
func listAt(mapping *yaml.Node, key string) *yaml.Node {
	mapping.Kind, mapping.Tag = yaml.MappingNode, ""
	for pair := range slices.Chunk(mapping.Content, 2) {
		if pair[0].Value == key {
			pair[1].Kind, pair[1].Tag = yaml.SequenceNode, ""
			return pair[1]
		}
	}
	list := &yaml.Node{Kind: yaml.SequenceNode}
	mapping.Content = append(mapping.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: key}, list)
	return list
}
