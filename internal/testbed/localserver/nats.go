package localserver

import (
	"cmp"
	"fmt"
	"strings"
)

// NewNATS configures a NATS server with JetStream that needs no authentication and syncs every message.
// Options.Location is the path of its program.
func NewNATS(o Options) (*Server, error) {
	program, err := findProgram(cmp.Or(o.Location, "nats-server"), cmp.Or(o.Location, "/usr/sbin/nats-server"))
	if err != nil {
		return nil, err
	}
	s, err := newServer("NATS", o.account(program))
	if err != nil {
		return nil, err
	}
	s.Command = []string{program, "--config", "nats.conf"}
	return s.unless(ConfigureNATS(s))
}

// ConfigureNATS rewrites the configuration file of a NATS server, with additional lines.
func ConfigureNATS(s *Server, lines ...string) error {
	const config = "listen: %q\njetstream { store_dir: %q, sync_interval: always }\n%s\n"
	return s.WriteFile("nats.conf", fmt.Appendf(nil, config, s.Address, s.Dir, strings.Join(lines, "\n")))
}
