package config

import (
	"fmt"

	"github.com/assent-tx/assent/internal/text/input"
)

// DefaultNode is the default of --node.
const DefaultNode = "node-1"

// NodeSettings are the settings of a configuration file that a restore depends on. Unset ones are empty.
type NodeSettings struct{ Data, Node, Join, Identities string }

// ReadNodeSettings reads them from a file, and ignores its other settings.
func ReadNodeSettings(path string) (NodeSettings, error) {
	f, err := parseFile(path)
	if err != nil {
		return NodeSettings{}, err
	}
	value := func(name string) string { return input.Value(f.values[name].text) }
	s := NodeSettings{Node: value("node"), Join: value("join"), Identities: value("identities")}
	if value("data") == "" {
		return s, nil
	}
	s.Data, err = input.Path(f.values["data"].text)
	if err != nil {
		return s, fmt.Errorf("%s:%d: %w", path, f.values["data"].line, err)
	}
	return s, nil
}
