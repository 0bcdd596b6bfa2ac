package main

import (
	"log/slog"
	"strings"

	"github.com/assent-tx/assent/internal/config"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// protection returns the node's protection level, which is that of its least protected listener.
func (c *serveCmd) protection() string {
	switch {
	case c.AcceptPlain:
		return wire.ProtectionUpgrading
	case len(c.exposed()) > 0:
		return wire.ProtectionNone
	case len(c.Unprotected()) > 0:
		return wire.ProtectionLoopback
	}
	return wire.ProtectionFull
}

// exposed describes the unprotected listeners that other machines can reach.
func (c *serveCmd) exposed() (list []string) {
	for _, l := range c.Unprotected() {
		if !config.OnLoopback(l.Address) {
			list = append(list, l.String())
		}
	}
	return list
}

func (c *serveCmd) warnIfUnprotected(log *slog.Logger) {
	if c.AcceptPlain {
		log.Warn("this node is not protected yet: --accept-plain allows connections without TLS and requests without a credential",
			"hint", "once every node has its certificates and every client its credential, restart each node without it")
	}
	if open := c.exposed(); len(open) > 0 {
		log.Warn("this node is not protected: anyone who can reach these addresses can use them or read their traffic",
			"open", strings.Join(open, "; "),
			"hint", "run: assent secure init DIR --existing --nodes "+c.Node+"=HOST,...")
	}
}
