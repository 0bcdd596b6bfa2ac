package cluster

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"

	"github.com/assent-tx/assent/internal/node/replog"
)

// announcement is the peer address that a flag gave this node. It is persisted for later starts that omit
// the flag, because certificates and nodes in containers know a node by its host name rather than by its
// listener's address.
type announcement struct {
	Listen  string `json:"listen"` // the value of --peer at the time
	Peer    string `json:"peer"`
	Founder string `json:"founder,omitempty"` // this node's address in --cluster at the time
}

// announcedFile is the file in the data directory that holds the announcement.
const announcedFile = "announced.json"

// PeerAddress returns the address at which other nodes should dial this one. In order of preference, it is:
//
//   - named, if a flag sets the address explicitly;
//   - founder, this node's address in --cluster;
//   - the address that either of them gave at an earlier start;
//   - derived, the address derived from the listener.
//
// A remembered address follows later changes to --peer (listen). An unchanged --cluster does not override
// such a change, unless the remembered address had another host than the listener.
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
		return now, nil // not persisted: the next start may use the previous flags again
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
	// Older versions persisted only the member table. A host name there came from a flag, unless the listener
	// is bound to all interfaces: in that case it may be a former name of the machine or container.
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

// follow returns the announced address, adjusted for any change from a.Listen to listen.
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
	// A host name stays with its node when the IP address changes, unless --peer now gives another name.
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
	if err := replog.ReplaceFile(dir, announcedFile, content); err != nil {
		return fmt.Errorf("save this node's announced addresses: %w", err)
	}
	return nil
}
