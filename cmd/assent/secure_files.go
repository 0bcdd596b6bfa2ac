package main

import (
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/node/auth/login"
	"github.com/assent-tx/assent/internal/node/auth/pki"
	"github.com/assent-tx/assent/internal/node/durable"
)

// Names of the files that `assent secure` writes. A key pair consists of a certExt and a keyExt file.
const (
	certExt, keyExt         = ".pem", ".key"
	generalCA, peerCA       = "ca", "peer-ca"
	apiPair, peerPair       = "api", "peer"
	clientsDir, servicesDir = "clients", "services"
	settingsFile            = "assent.yaml"
	identitiesFile          = "identities.yaml"
	signingKeysFile         = "signing.keys"
)

// fileSet maps relative paths to the contents of files that have not been written yet.
type fileSet map[string][]byte

func (f fileSet) addPair(path string, pair pki.Pair) {
	f[path+certExt], f[path+keyExt] = pair.Cert, pair.Key
}

// addNodePairs issues the two certificates of a node.
func (f fileSet) addNodePairs(n nodeSpec, general, peers *pki.Authority, lifetime time.Duration) error {
	api, err := general.Issue(pki.Server, time.Now(), lifetime, n.apiNames()...)
	if err != nil {
		return fmt.Errorf("node %s: %w", n.name, err)
	}
	peer, err := peers.Issue(pki.Server|pki.Client, time.Now(), lifetime, n.hosts...)
	if err != nil {
		return fmt.Errorf("node %s: %w", n.name, err)
	}
	f.addPair(filepath.Join(n.name, apiPair), api)
	f.addPair(filepath.Join(n.name, peerPair), peer)
	return nil
}

func (f fileSet) paths() []string { return slices.Sorted(maps.Keys(f)) }

// create writes all files or none, and replaces nothing.
func (f fileSet) create(dir string) error { return f.write(dir, "") }

// replace overwrites the files. A node may be reading them, so it first writes all of them under temporary
// names, and then renames them into place.
func (f fileSet) replace(dir string) error { return f.write(dir, "."+rand.Text()) }

// write stores the files durably. suffix ends their temporary names; without one, they get their final names at once.
func (f fileSet) write(dir, suffix string) error {
	var drafts []*durable.Draft
	for _, path := range f.paths() {
		name, mode := filepath.Join(dir, path), os.FileMode(0o600)
		if filepath.Ext(path) == certExt {
			mode = 0o644
		}
		if err := durable.MkdirAll(filepath.Dir(name), 0o700); err != nil {
			return err
		}
		file, err := os.OpenFile(name+suffix, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
		if err != nil {
			return err
		}
		draft := &durable.Draft{File: file}
		defer draft.Discard()
		if suffix != "" {
			draft.Target = name
		}
		drafts = append(drafts, draft)
		_, err = file.Write(f[path])
		if err := errors.Join(err, inherit(file, name)); err != nil {
			return err
		}
	}
	return durable.Commit(drafts...)
}

// inherit gives file the owner, group and mode of the file that it replaces, so that a node can still read
// a key that root has renewed. Only certificates keep their permissions for other users.
func inherit(file *os.File, previous string) error {
	info, err := os.Stat(previous)
	if err != nil || file.Name() == previous {
		return nil //nolint:nilerr // there is no file to replace
	}
	mode := info.Mode().Perm()
	if filepath.Ext(previous) != certExt {
		mode &^= 0o007
	}
	return errors.Join(login.KeepOwner(file, info), file.Chmod(mode))
}
