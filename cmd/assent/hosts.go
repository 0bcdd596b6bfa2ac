package main

import (
	"fmt"
	"log/slog"
	"net"
	"os"

	"github.com/assent-tx/assent/internal/node/server"
)

// hosts returns the host names that this node accepts in requests: those of --allow-host, its listen and
// advertised addresses, and the machine's host name.
func (c *serveCmd) hosts(log *slog.Logger) (*server.Hosts, error) {
	return allowedHosts(c.AllowHost, []string{c.AdvertiseHTTP, c.AdvertiseGRPC, c.HTTP, c.GRPC}, server.HostHint, log)
}

func allowedHosts(names, own []string, hint string, log *slog.Logger) (*server.Hosts, error) {
	hosts := server.NewHosts(hint, log)
	for _, name := range names {
		if err := hosts.Allow(name); err != nil {
			return nil, &exitError{exitUsage, fmt.Errorf("--allow-host: %w", err)}
		}
	}
	if name, err := os.Hostname(); err == nil { // often resolves to 127.0.1.1
		own = append(own, name)
	}
	for _, address := range own {
		_ = hosts.Allow(address) // fails for a wildcard address such as ":7070", which names no host
	}
	return hosts, nil
}

// namesHost reports whether an address to listen on has a host at which it can be reached, unlike ":7070" and "0.0.0.0:7070".
func namesHost(address string) bool {
	host, _, err := net.SplitHostPort(address)
	return err == nil && host != "" && !net.ParseIP(host).IsUnspecified()
}
