package main

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/assent-tx/assent/internal/config"
	"github.com/assent-tx/assent/internal/text/input"
)

// nodeSpec is a node's name and addresses, parsed from NAME=HOST[:PORT][+HOST...].
type nodeSpec struct {
	name         string
	hosts        []string // the first is the one to dial
	port         int      // of the REST API
	explicitPort bool     // whether the port was given explicitly
}

// A node uses three consecutive ports.
const (
	restPort   = 7070
	grpcOffset = 1
	peerOffset = 2
	nextOffset = 100 // between nodes on the same host
)

var subjectName = regexp.MustCompile(`^\w[\w.-]{0,62}$`)

// parseSubject parses NAME[=NAME+NAME...] into a certificate's subject and its subject alternative names.
func parseSubject(text string) (subject string, names []string, err error) {
	subject, rest, named := strings.Cut(text, "=")
	subject = input.Value(subject)
	if !subjectName.MatchString(subject) {
		return "", nil, fmt.Errorf("%q does not begin with a name: use up to 63 letters, digits, '-', '_' and '.', as in n1=10.0.0.1", text)
	}
	if named {
		for name := range strings.SplitSeq(rest, "+") {
			names = append(names, input.Value(name))
		}
	}
	return subject, names, nil
}

// parseNodeSpec parses one node. It accepts a name without hosts.
func parseNodeSpec(text string) (nodeSpec, error) {
	name, hosts, err := parseSubject(text)
	if err != nil {
		return nodeSpec{}, err
	}
	if name == clientsDir || name == servicesDir || strings.HasSuffix(name, certExt) || strings.HasSuffix(name, keyExt) {
		return nodeSpec{}, fmt.Errorf("the name %q is reserved for other files: choose another name for the node", name)
	}
	s := nodeSpec{name: name, hosts: hosts, port: restPort}
	for i, host := range hosts {
		if strings.Contains(host, "/") || i == 0 && strings.Contains(host, "*") {
			return nodeSpec{}, fmt.Errorf("%q is not a valid host: use a DNS name or an IP address, without https://", host)
		}
		if bare, port, err := net.SplitHostPort(host); i == 0 && err == nil {
			if s.port, err = strconv.Atoi(port); err != nil || s.port < 1 || s.port > 65535-peerOffset {
				return nodeSpec{}, fmt.Errorf("the port of %q cannot be used: choose one from 1 to %d", text, 65535-peerOffset)
			}
			host, s.explicitPort = bare, true
		}
		s.hosts[i] = strings.ToLower(strings.TrimSuffix(strings.Trim(host, "[]"), "."))
	}
	return s, nil
}

// parseNodeSpecs parses the nodes of one cluster, and assigns distinct ports to nodes that share a host.
func parseNodeSpecs(texts []string) ([]nodeSpec, error) {
	if len(texts) == 0 {
		return nil, errors.New("--nodes is blank: list the nodes as NAME=HOST, separated by commas")
	}
	var specs []nodeSpec
	for _, text := range texts {
		s, err := parseNodeSpec(text)
		if err != nil {
			return nil, fmt.Errorf("--nodes: %w", err)
		}
		if len(s.hosts) == 0 {
			return nil, fmt.Errorf("--nodes has %q: write each node as NAME=HOST, with any additional names after '+'", text)
		}
		for _, o := range specs {
			if strings.EqualFold(o.name, s.name) {
				return nil, fmt.Errorf("--nodes names %q twice", s.name)
			}
		}
		for ; slices.ContainsFunc(specs, s.collides); s.port += nextOffset {
			if s.explicitPort {
				return nil, fmt.Errorf("--nodes: %s needs three consecutive ports, but another node uses one of them: use, for example, %[1]s=%s",
					s.name, s.address(nextOffset))
			}
		}
		specs = append(specs, s)
	}
	return specs, nil
}

// collides reports whether two nodes have the same host and overlapping ports.
func (s nodeSpec) collides(o nodeSpec) bool {
	return o.hosts[0] == s.hosts[0] && max(o.port-s.port, s.port-o.port) <= peerOffset
}

func (s nodeSpec) address(offset int) string {
	return net.JoinHostPort(s.hosts[0], strconv.Itoa(s.port+offset))
}

// apiNames returns the names for the node's API certificate: its hosts and the loopback names.
func (s nodeSpec) apiNames() []string {
	names := slices.Clone(s.hosts)
	for _, local := range []string{"localhost", "127.0.0.1", "::1"} {
		if !slices.Contains(names, local) {
			names = append(names, local)
		}
	}
	return names
}

// securitySettings returns the first part of the node's configuration file.
func (s nodeSpec) securitySettings() string {
	text := fmt.Sprintf("# For assent serve --config. %s is the directory that contains this file.\nnode: %q\nsecure: true\n",
		config.Here, s.name)
	for _, setting := range [][2]string{
		{"tls-cert", apiPair + certExt},
		{"tls-key", apiPair + keyExt},
		{"client-ca", generalCA + certExt},
		{"identities", identitiesFile},
		{"peer-cert", peerPair + certExt},
		{"peer-key", peerPair + keyExt},
		{"peer-ca", peerCA + certExt},
		{"signing-keys", signingKeysFile},
		{"participant-cert", peerPair + certExt}, // a service that trusts peer-ca.pem accepts nodes but not clients
		{"participant-key", peerPair + keyExt},
		{"participant-ca", generalCA + certExt},
	} {
		text += fmt.Sprintf("%s: %s/%s\n", setting[0], config.Here, setting[1])
	}
	return text + "\n"
}

func dataSetting(dir string) string {
	return fmt.Sprintf("data: %q\n", cmp.Or(dir, config.Here+"/data"))
}

// addressSettings returns the node's address settings. Unless its host is loopback, the node listens on
// all interfaces, because the host may belong to a router in front of it.
func (s nodeSpec) addressSettings(clustered bool) string {
	listen := func(flag, scheme string, offset int) string {
		if config.OnLoopback(s.address(0)) {
			return fmt.Sprintf("%s: %q\n", flag, s.address(offset))
		}
		return fmt.Sprintf("%s: \":%d\"\nadvertise-%[1]s: %[3]q\n", flag, s.port+offset, scheme+s.address(offset))
	}
	text := listen("http", "https://", 0) + listen("grpc", "", grpcOffset)
	if clustered {
		text += listen("peer", "", peerOffset)
	}
	if len(s.hosts) > 1 {
		text += fmt.Sprintf("allow-host: %q\n", strings.Join(s.hosts[1:], ","))
	}
	return text
}
