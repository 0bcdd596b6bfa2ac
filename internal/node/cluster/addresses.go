package cluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/durable"
	"github.com/assent-tx/assent/internal/protocol/zone"
)

// addressBook locates members. It combines the addresses that members have advertised since they
// started, the replicated member table, and this node's flags. The table is also saved to a file for the
// next start.
type addressBook struct {
	// updateMu guards this block and the files, and is taken before mu. Every dial needs mu, so mu is not held during a sync.
	updateMu    sync.Mutex
	dir         string // where the table is saved; if empty, nothing is saved
	saved       bool   // the files on disk have the current contents of table
	replaceFile func(name string, content []byte) error

	mu         sync.Mutex
	table      map[string]*txn.Member
	static     map[string]string          // from flags, by node name
	advertised map[string]memberAddresses // advertised addresses, by member id
	found      map[string]string          // by member id: the address at which Cluster.search found the member
}

// MembersFile is the file in the data directory that holds the member table. It is only a hint: without
// it, a node must be given the addresses of other nodes at startup. A second copy is kept, because nodes
// cannot find each other if all of them lose the file.
const (
	MembersFile = "members.json"
	membersCopy = "members.copy.json"
)

// OpenAddressBook loads the member table that this node saved before its restart. static maps node names to the addresses
// given in flags.
func (c *Cluster) OpenAddressBook(dir string, static map[string]string) error {
	c.addresses.updateMu.Lock()
	defer c.addresses.updateMu.Unlock()
	c.addresses.mu.Lock()
	defer c.addresses.mu.Unlock()
	c.addresses.dir, c.addresses.static = dir, static
	c.addresses.replaceFile = durable.WriteFile
	for _, name := range []string{MembersFile, membersCopy} {
		list, err := readMembers(filepath.Join(dir, name))
		switch {
		case errors.Is(err, os.ErrNotExist):
			continue
		case errors.Is(err, errNoMembers):
			c.log.Warn("the members file cannot be read and will be recreated", "file", filepath.Join(dir, name), "error", err)
			continue
		case err != nil:
			return fmt.Errorf("read the members: %w", err)
		}
		c.addresses.put(list)
		c.addresses.saved = name == MembersFile
		if own := c.addresses.table[c.self.Member]; own != nil && !zone.Same(own.Zone, c.self.Zone) {
			c.formerZone = own.Zone
		}
		return nil
	}
	return nil
}

var errNoMembers = errors.New("it does not contain a cluster's members")

func readMembers(file string) ([]*txn.Member, error) {
	content, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	var list []*txn.Member
	if err := json.Unmarshal(content, &list); err != nil {
		return nil, fmt.Errorf("%w: %w", errNoMembers, err)
	}
	list = slices.DeleteFunc(list, func(m *txn.Member) bool { return m == nil || m.ID == "" })
	if len(list) == 0 {
		return nil, errNoMembers
	}
	return list, nil
}

func (b *addressBook) put(list []*txn.Member) {
	b.table = map[string]*txn.Member{}
	for _, m := range list {
		b.table[m.ID] = m
	}
}

// update applies list to the member table, and saves the table if the book has a directory. If whole is true, list is
// at least as recent as the table, and replaces the table. Otherwise the two are merged: no member is dropped, and the
// more recent entry for each member wins.
func (b *addressBook) update(list []*txn.Member, whole bool) error {
	b.updateMu.Lock()
	defer b.updateMu.Unlock()
	if changed := b.apply(list, whole); b.dir == "" || b.saved && !changed {
		return nil
	}
	b.saved = false
	content, err := json.MarshalIndent(b.all(), "", " ")
	if err != nil {
		return err
	}
	for _, name := range []string{MembersFile, membersCopy} {
		if err := b.replaceFile(filepath.Join(b.dir, name), content); err != nil {
			return err
		}
	}
	b.saved = true
	return nil
}

// apply is the part of update that changes the table in memory.
func (b *addressBook) apply(list []*txn.Member, whole bool) (changed bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	old := b.table
	b.put(list)
	if !whole {
		for id, m := range old {
			if now := b.table[id]; now == nil || now.UpdatedMs < m.UpdatedMs {
				b.table[id] = m
			}
		}
	}
	return !maps.EqualFunc(old, b.table, func(a, b *txn.Member) bool { return *a == *b })
}

func (b *addressBook) sorted() []*txn.Member {
	return slices.SortedFunc(maps.Values(b.table), func(a, b *txn.Member) int { return strings.Compare(a.ID, b.ID) })
}

func (b *addressBook) get(member string) *txn.Member {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.table[member]
}

func (b *addressBook) all() []*txn.Member {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.sorted()
}

// Addresses returns the addresses where a member may be, most likely first. A wrong address is harmless,
// because the node there identifies itself in the handshake.
func (c *Cluster) Addresses(member string) []string {
	c.addresses.mu.Lock()
	defer c.addresses.mu.Unlock()
	list := append(slices.Clone(c.addresses.advertised[member].At), c.addresses.found[member])
	if m := c.addresses.table[member]; m != nil {
		list = append(list, m.Peer)
	}
	list = append(list, c.addresses.static[nameOf(member)])
	if host, _, err := net.SplitHostPort(c.cfg.JoinAddress); err == nil && net.ParseIP(host) == nil {
		list = append(list, c.cfg.JoinAddress) // the --join host name may resolve to every node, including this member
	}
	return distinct(list)
}

// distinct returns list without empty strings and duplicates, preserving order.
func distinct(list []string) []string {
	var out []string
	for _, a := range list {
		if a != "" && !slices.Contains(out, a) {
			out = append(out, a)
		}
	}
	return out
}
