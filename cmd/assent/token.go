package main

import (
	"fmt"

	"github.com/assent-tx/assent/internal/node/auth/access"
	"github.com/assent-tx/assent/internal/node/auth/login"
)

// tokenCmd is `assent token`. It works on a file, and needs no coordinator.
type tokenCmd struct {
	New    tokenNewCmd    `cmd:"" help:"Create and print a token for an identity."`
	Revoke tokenRevokeCmd `cmd:"" help:"Revoke the tokens of an identity."`
}

type tokenNewCmd struct {
	Name       string   `arg:"" help:"Name of the identity."`
	Role       []string `sep:"none" placeholder:"ROLE" help:"Role of a new identity; repeatable: submit[:SERVICES], register[:SERVICES], credential[:NAMES], read, read-data, operate, admin."`
	Identities string   `env:"ASSENT_IDENTITIES" placeholder:"FILE" help:"Identities file to add the token's hash to; created if missing. Without it, the lines to add are printed."`
}

const copyToNodesHint = "Copy this file to every node; no restart is needed."

// Run creates an API token. Only the token goes to standard output, so it can be redirected to a file.
func (c *tokenNewCmd) Run(std *streams) error {
	if _, err := access.Parse(c.Role...); err != nil {
		return &exitError{exitUsage, err}
	}
	token, hash := login.NewToken()
	if c.Identities == "" {
		entry, err := login.Entry(c.Name, c.Role, hash)
		if err != nil {
			return &exitError{exitUsage, err}
		}
		fmt.Fprintf(std.err, "The token is shown only once. Add this to the identities file of every node:\n\n%s\n", entry)
	} else {
		if err := login.AddToken(c.Identities, c.Name, c.Role, hash); err != nil {
			return err
		}
		fmt.Fprintf(std.err, "The token is shown only once; its hash is in %s. %s\n", c.Identities, copyToNodesHint)
	}
	_, err := fmt.Fprintln(std.out, token)
	return err
}

type tokenRevokeCmd struct {
	Name       string `arg:"" help:"Name of the identity."`
	Old        bool   `help:"Keep the newest token; this is the last step of a rotation."`
	Identities string `env:"ASSENT_IDENTITIES" required:"" placeholder:"FILE" help:"The identities file."`
}

// Run revokes the identity's tokens. The identity keeps its roles and certificates.
func (c *tokenRevokeCmd) Run(std *streams) error {
	keep := 0
	if c.Old {
		keep = 1
	}
	n, err := login.RevokeTokens(c.Identities, c.Name, keep)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(std.out, "Tokens of %s revoked in %s: %d. %s\n", c.Name, c.Identities, n, copyToNodesHint)
	return err
}
