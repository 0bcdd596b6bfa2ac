package remote

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strconv"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/cleanup"
	"github.com/assent-tx/assent/internal/protocol/problem"
)

const maxPageTokenBytes = 1024

// newListRequest builds the request for a page of prepared branches. It must not be used after free.
func newListRequest(registered *url.URL, c *rm.Call) *outgoing {
	u := *registered
	if u.RawQuery != "" {
		u.RawQuery += "&"
	}
	u.RawQuery += "limit=" + strconv.Itoa(rm.MaxListed)
	if c.After != "" {
		u.RawQuery += "&after=" + url.QueryEscape(c.After)
	}
	r := requests.Get().(*outgoing)
	r.url, r.get = &u, true
	r.add("User-Agent", userAgent)
	r.add("Accept-Encoding", "identity")
	r.add("Cache-Control", "no-cache") // a cached listing would turn finished branches into orphans
	return r
}

// decodeListing interprets the response to a List call.
func decodeListing(c *rm.Call, status int, body []byte) rm.Result {
	if status != http.StatusOK {
		return unexpectedStatus(status, body)
	}
	var page struct {
		Service  string          `json:"service"`
		Identity string          `json:"identity"`
		Branches json.RawMessage `json:"branches"`
		Next     string          `json:"next"`

		problem.Listed
		Starved bool            `json:"checks_starved"`
		Verify  bool            `json:"verify"`
		Cleanup cleanup.Failure `json:"cleanup_failure"`
	}
	var branches []struct {
		Transaction string `json:"transaction"`
		Branch      uint32 `json:"branch"`
		Cluster     string `json:"cluster"`
		SinceMs     int64  `json:"since_ms"`
		AgeMs       int64  `json:"age_ms"`
		HoldsLocks  bool   `json:"holds_locks"`
		DecidedBy   string `json:"decided_by"`
	}
	switch {
	case json.Unmarshal(withoutMark(body), &page) != nil ||
		json.Unmarshal(page.Branches, &branches) != nil || len(page.Next) > maxPageTokenBytes:
		return indefinite("the response from http.in_doubt is not a listing of branches", body)
	case page.Service != "" && page.Service != c.Service:
		return indefinite(fmt.Sprintf("http.in_doubt lists the branches of the service %.128q", page.Service), nil)
	case page.Identity != "" && c.Identity != "" && page.Identity != c.Identity:
		return indefinite("http.in_doubt lists the branches of a database other than the registered one", nil)
	}
	l := &rm.Listing{Next: page.Next, Verify: page.Verify, Problems: page.Listed, ChecksStarved: page.Starved, Cleanup: page.Cleanup}
	for _, b := range branches {
		if err := l.Add(b.Transaction, b.Branch, b.Cluster, b.SinceMs, b.AgeMs, b.HoldsLocks, b.DecidedBy); err != nil {
			return indefinite("invalid listing from http.in_doubt: "+err.Error(), nil)
		}
	}
	return rm.Result{Kind: rm.Known, Listing: l}
}
