package cluster

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"

	"github.com/assent-tx/assent/internal/node/durable"
)

// announcement records the address that this node advertises to its peers, if a flag has set that address. The
// announcement is saved, so that a later start without the flag advertises the same address. The listener's address
// would not do, because certificates, and peers in containers, know a node by its host name.
type announcement struct {
	Listen  string `json:"listen"` // the value of --peer when the announcement was saved
	Peer    string `json:"peer"`
	Founder string `json:"founder,omitempty"` // this node's address in --cluster when the announcement was saved
}

// announcedFile is the file in the data directory that holds the announcement.
const announcedFile = "announced.json"

// PeerAddress returns the address at which other nodes should dial this one. In order of preference, it is:
//
//   - named, if a flag sets the address explicitly;
//   - founder, this node's address in --cluster;
//   - the saved address that named or founder gave at an earlier start;
//   - derived, the address derived from the listener.
//
// If --peer (listen) has changed since the address was saved, the saved address is adjusted to match, for example to a
// new port. The adjusted address is preferred even to the address in --cluster, if that entry of --cluster is unchanged
// and the saved address had the same host as the old --peer.
func PeerAddress(dir, member, named, founder, listen, derived string) (string, error) {
	if named != "" {
		return named, saveAnnouncement(dir, announcement{listen, named, founder})
	}
	old, err := lastAnnouncement(dir, member, listen)
	if err == nil && founder != "" && (founder != old.Founder || !old.isListener()) {
		return founder, saveAnnouncement(dir, announcement{listen, founder, founder})
	}
	if err != nil || old.Peer == "" {
		return derived, err
	}
	now := old.follow(listen, derived)
	if now == derived {
		return now, nil // keep the old announcement: the next start may go back to the previous flags
	}
	return now, saveAnnouncement(dir, announcement{listen, now, old.Founder})
}

func lastAnnouncement(dir, member, listen string) (announcement, error) {
	var a announcement
	content, err := os.ReadFile(filepath.Join(dir, announcedFile))
	if err == nil && json.Unmarshal(content, &a) == nil && a.Peer != "" {
		a.Founder = cmp.Or(a.Founder, a.Peer) // older versions did not record which flag gave the address
		return a, nil
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return a, fmt.Errorf("read this node's announced addresses: %w", err)
	}
	// Older versions saved no announcement, so look for this node's address in the saved member table. A host name in
	// that table must have come from a flag. The exception is a listener on all interfaces: the name may then be an
	// outdated host name of the machine or container.
	host, _, err := net.SplitHostPort(listen)
	if ip := net.ParseIP(host); err != nil || host == "" || ip != nil && ip.IsUnspecified() {
		return announcement{}, nil //nolint:nilerr // the member table is of no use here
	}
	list, err := readMembers(filepath.Join(dir, MembersFile))
	if err != nil {
		return announcement{}, nil //nolint:nilerr // the member table is only a hint
	}
	for _, m := range list {
		if host, _, err := net.SplitHostPort(m.Peer); m.ID == member && err == nil && net.ParseIP(host) == nil {
			return announcement{Listen: listen, Peer: m.Peer}, nil
		}
	}
	return announcement{}, nil
}

// isListener reports whether the announced host is the host given in --peer.
func (a announcement) isListener() bool {
	host, _, err1 := net.SplitHostPort(a.Peer)
	listened, _, err2 := net.SplitHostPort(a.Listen)
	return err1 == nil && err2 == nil && host == listened
}

// follow adapts the saved address to a change of --peer, whose current value is listen. For example, if the port in
// --peer has changed from 7001 to 7002, the saved address node1:7001 becomes node1:7002.
func (a announcement) follow(listen, derived string) string {
	host, port, err1 := net.SplitHostPort(a.Peer)
	wasHost, wasPort, err2 := net.SplitHostPort(a.Listen)
	nowHost, nowPort, err3 := net.SplitHostPort(listen)
	derivedHost, _, err4 := net.SplitHostPort(derived)
	if errors.Join(err1, err2, err3, err4) != nil {
		return derived
	}
	if port == wasPort {
		port = nowPort
	}
	// When the host in --peer changes, the announced host changes too. The exception is an announced host name, which
	// stays valid at a new IP address. Only another host name in --peer replaces it.
	isName := func(host string) bool { return net.ParseIP(host) == nil && host != "" && host != "localhost" }
	if nowHost != wasHost && (!isName(host) || isName(nowHost)) {
		host = derivedHost
	}
	return net.JoinHostPort(host, port)
}

func saveAnnouncement(dir string, a announcement) error {
	content, err := json.Marshal(a)
	if err != nil {
		return err
	}
	file := filepath.Join(dir, announcedFile)
	if old, err := os.ReadFile(file); err == nil && string(old) == string(content) {
		return nil
	}
	if err := durable.WriteFile(file, content); err != nil {
		return fmt.Errorf("save this node's announced addresses: %w", err)
	}
	return nil
}
