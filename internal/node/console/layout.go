package console

import (
	"strings"

	"github.com/assent-tx/assent/internal/node/findings"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// layoutData is the data that the layout shows around every page.
type layoutData struct {
	Tabs            []tab
	Live            bool // the script refreshes the page
	Search          bool // the page has the search box
	Paused          bool // the cluster is paused after a restore
	Node            string
	Urgent          int            // number of critical findings
	Open, Upgrading string         // names of the nodes that are unprotected, and of those with --accept-plain
	Failing         string         // names of the services whose calls fail, separated by spaces; see flash.WhileFailing
	Others          []otherConsole // the current page at the nodes that are up
}

// otherConsole is a page at another node.
type otherConsole struct{ Node, URL string }

// otherConsoles returns the URL of a page at each of the other members that include selects.
func otherConsoles(c *wire.Cluster, page string, include func(*wire.Member) bool) (others []otherConsole) {
	for i := range c.Members {
		if m := &c.Members[i]; (m.Name != c.Node || c.Removed) && m.HTTP != "" && include(m) {
			others = append(others, otherConsole{m.Name, strings.TrimSuffix(m.HTTP, "/") + Path + page})
		}
	}
	return others
}

type tab struct {
	Name, Label string
	Current     bool
}

// Frame returns the layout's data. It reveals nothing about the cluster to a viewer without read access.
func (v *pageRequest) Frame() (f layoutData) {
	if v.snapshot == nil {
		return f
	}
	f.Search, f.Live, f.Node = v.page.act == nil, v.page.act == nil && !v.static, v.snapshot.Cluster.Node
	f.Others = otherConsoles(&v.snapshot.Cluster, v.Here(), func(m *wire.Member) bool { return m.State == wire.MemberUp })
	if v.snapshot.Cluster.Removed { // its other pages are the same, and what it knows about the cluster is outdated
		f.Search = false
		return f
	}
	f.Paused = v.snapshot.Cluster.Held
	for i := range pages {
		if p := &pages[i]; p.tab != "" {
			f.Tabs = append(f.Tabs, tab{p.name, p.tab, v.page == p || v.page.parentTab == p.name})
		}
	}
	for i := range v.snapshot.Findings {
		if v.snapshot.Findings[i].Severity == findings.Critical {
			f.Urgent++
		}
	}
	nodes := map[string][]string{}
	for _, m := range v.snapshot.Cluster.Members {
		nodes[m.Protection] = append(nodes[m.Protection], m.Name)
	}
	var names []string
	for i := range v.snapshot.Services {
		if s := &v.snapshot.Services[i]; anyCallFails(&s.Health) {
			names = append(names, s.Name)
		}
	}
	f.Failing = strings.Join(names, " ")
	f.Open, f.Upgrading = strings.Join(nodes[wire.ProtectionNone], ", "), strings.Join(nodes[wire.ProtectionUpgrading], ", ")
	return f
}
