package main

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/protocol/signature"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// signingKeys returns a function that provides the current signing keys for each call to a service. It
// returns nil if --signing-keys is not set, in which case calls are not signed.
func signingKeys(file string, files *watchedFiles) (func() []signature.ClusterKey, error) {
	if file == "" {
		return nil, nil //nolint:nilnil // not signed
	}
	keys, err := watchFiles(files, "--signing-keys", []string{file}, func() ([]signature.ClusterKey, error) {
		return signature.ReadClusterKeys(file)
	})
	if err != nil {
		return nil, fmt.Errorf("--signing-keys: %w", err)
	}
	return keys.Get, nil
}

// serviceKeyCmd is `assent service key`.
type serviceKeyCmd struct {
	Name        string `arg:"" help:"Name that the service is registered as."`
	SigningKeys string `required:"" env:"ASSENT_SIGNING_KEYS" placeholder:"FILE" help:"The nodes' --signing-keys file."`
	InDoubt     bool   `help:"Instead of the key, print headers that let you list the service's prepared branches for an hour."`
}

// Help is shown by --help.
func (*serviceKeyCmd) Help() string {
	return `  (umask 077; assent service key bank-a --signing-keys FILE > bank-a.key)
  assent ledger --name bank-a --service-key-file bank-a.key

The key is derived from the cluster's key, without contacting a coordinator. During a rotation
there are two lines: give the service both.

  assent service key bank-a --signing-keys FILE --in-doubt | curl -H @- 127.0.0.1:7081/assent/in-doubt`
}

// Run prints the keys.
func (c *serviceKeyCmd) Run(std *streams) error {
	if err := wire.CheckServiceName(c.Name); err != nil {
		return &exitError{exitUsage, err}
	}
	cluster, err := signature.ReadClusterKeys(c.SigningKeys)
	if err != nil {
		return &exitError{exitUsage, fmt.Errorf("--signing-keys: %w", err)}
	}
	keys := signature.Derive(cluster, c.Name)
	if c.InDoubt {
		h := http.Header{}
		signature.Sign(h, keys, signature.InDoubt, time.Now(), nil)
		for _, name := range slices.Sorted(maps.Keys(h)) {
			fmt.Fprintf(std.out, "%s: %s\n", name, h.Get(name))
		}
		return nil
	}
	_, err = std.out.Write(keyFileText(keys))
	return err
}

// keyFileText returns the content of a service's key file.
func keyFileText(keys []signature.Key) (text []byte) {
	for _, key := range keys {
		text = fmt.Appendln(text, key.Text())
	}
	return text
}

// secureSigningKeyCmd is `assent secure signing-key`.
type secureSigningKeyCmd struct{}

// Help is shown by --help.
func (*secureSigningKeyCmd) Help() string {
	return `To rotate the key without a restart or a failed call:

  1. Add the new line to the --signing-keys file of every node.
  2. Give each service the new output of 'assent service key'.
  3. Remove the old line from every node, and the old key from every service.`
}

// Run prints a new signing key.
func (*secureSigningKeyCmd) Run(std *streams) error {
	_, err := fmt.Fprintln(std.out, signature.NewClusterKey().Text())
	return err
}
