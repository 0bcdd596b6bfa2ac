//go:build linux

package deploytest

import (
	"net"
	"net/netip"
	"slices"
	"strings"

	"golang.org/x/net/dns/dnsmessage"
)

// serveNames starts a DNS server for the names that the hosts have published.
func (n *Network) serveNames() {
	conn, err := new(net.ListenConfig).ListenPacket(n.t.Context(), "udp", Gateway+":53")
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { _ = conn.Close() })
	go func() {
		packet := make([]byte, 1500)
		for {
			size, from, err := conn.ReadFrom(packet)
			if err != nil {
				return
			}
			var query dnsmessage.Message
			if query.Unpack(packet[:size]) != nil || len(query.Questions) != 1 {
				continue
			}
			if answer, err := n.respond(query.ID, query.Questions[0]).Pack(); err == nil {
				_, _ = conn.WriteTo(answer, from) // the host may be gone
			}
		}
	}()
}

func (n *Network) respond(id uint16, q dnsmessage.Question) *dnsmessage.Message {
	m := &dnsmessage.Message{
		Header:    dnsmessage.Header{ID: id, Response: true, Authoritative: true, RCode: dnsmessage.RCodeNameError},
		Questions: []dnsmessage.Question{q},
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, h := range n.hosts {
		if !slices.Contains(h.names, strings.TrimSuffix(q.Name.String(), ".")) {
			continue
		}
		m.RCode = dnsmessage.RCodeSuccess
		if q.Type == dnsmessage.TypeA {
			m.Answers = append(m.Answers, dnsmessage.Resource{
				Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class},
				Body:   &dnsmessage.AResource{A: netip.MustParseAddr(h.Address).As4()},
			})
		}
	}
	return m
}
