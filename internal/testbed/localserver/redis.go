package localserver

import (
	"path/filepath"
	"strings"
)

// NewRedis configures a Redis or Valkey server, whichever is installed, that syncs every write. Options.Location
// is its program.
func NewRedis(o Options) (*Server, error) {
	candidates := []string{"redis-server", "valkey-server"}
	if o.Location != "" {
		candidates = []string{o.Location}
	}
	program, err := findProgram(candidates...)
	if err != nil {
		return nil, err
	}
	name := "Redis"
	if strings.HasPrefix(filepath.Base(program), "valkey") {
		name = "Valkey"
	}
	s, err := newServer(name, o.account(program))
	if err != nil {
		return nil, err
	}
	s.Command = []string{
		program, "--bind", "127.0.0.1", "--port", s.Port(), "--dir", s.Dir, "--save", "", "--appendonly", "yes", "--appendfsync", "always",
	}
	return s, nil
}
