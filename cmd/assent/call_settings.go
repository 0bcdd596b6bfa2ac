package main

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/config"
	"github.com/assent-tx/assent/internal/text/input"
)

// callSettings collects the settings that decide whether a node can connect to a service, for cluster.Config.CallSettings.
// Each part returns one of them, in a form that is the same on equivalent nodes.
type callSettings []func() []string

func newCallSettings(c *config.Serve) callSettings {
	var flags []string
	for _, network := range c.AllowNetwork {
		flags = append(flags, network.String())
	}
	if c.ParticipantProxy != "" {
		flags = append(flags, c.ParticipantProxy)
		for _, name := range []string{"HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"} {
			flags = append(flags, name+"="+input.Value(os.Getenv(name))+" "+input.Value(os.Getenv(strings.ToLower(name))))
		}
	}
	return callSettings{func() []string { return flags }}
}

// digest is short, so that it says little about the password of a proxy.
func (parts callSettings) digest() string {
	h := sha256.New()
	for _, part := range parts {
		fmt.Fprintf(h, "%q", slices.Sorted(slices.Values(part())))
	}
	return hex.EncodeToString(h.Sum(nil)[:3])
}
