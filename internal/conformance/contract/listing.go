package contract

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/assent-tx/assent/internal/protocol/signature"
)

// listingCases are the requirements for a participant that registers http.in_doubt.
var listingCases = []branchCase{
	{name: "the listing has what is prepared, with its cluster", doc: listingDoc, needs: []feature{lists}, run: func(e *env) {
		b := e.branch(e.suite.target.Succeed)
		b.expect("prepare", "yes")
		e.restart()
		switch cluster, listed := b.listed(); {
		case !listed:
			e.Fatalf("the prepared branch %s/%d is not listed", b.id, b.number)
		case cluster != e.suite.target.Cluster:
			e.Fatalf("the branch is listed with the cluster %q, want %q: the coordinator would never end it", cluster, e.suite.target.Cluster)
		}
		b.with(func(c *branch) { c.token = "" }).expect("rollback", "done") // the sweep holds no locks
		if _, listed := b.listed(); listed {
			e.Fatalf("the branch %s/%d is still listed after its rollback", b.id, b.number)
		}
		b.effects(0)
	}},
	{name: "the listing is paged in order", doc: listingDoc, needs: []feature{lists}, run: func(e *env) {
		// Branch 10 follows branch 2, although its text is lower.
		first := e.branch(e.suite.target.Succeed)
		branches := []*branch{first, e.branchAt(time.Now().Add(time.Millisecond), e.suite.target.Succeed)}
		// This case prepares its branches out of order. At REPEATABLE READ, MariaDB may lock the gap before a prepared row.
		// A tombstone after branch 2 and one after branch 10 keep those two inserts out of such a gap.
		for _, number := range []uint32{3, 11} {
			first.with(func(b *branch) { b.number = number }).expect("rollback", "done")
		}
		for _, b := range branches {
			b.expect("prepare", "yes")
		}
		for _, number := range []uint32{10, 2} {
			b := e.branch(e.suite.target.Succeed)
			b.id, b.number = first.id, number
			// At SERIALIZABLE, a branch may conflict with the prepared ones, even on unrelated rows.
			if vote := b.expect("prepare", "yes", "no"); vote.kind() == "no" && vote.Retryable {
				b.expect("rollback", "done")
			} else {
				e.check(vote, "prepare", "yes")
				branches = append(branches, b)
			}
		}
		listed := e.listAll(len(branches) / 2) // at least two pages
		for i := 1; i < len(listed); i++ {
			if a, b := listed[i-1], listed[i]; cmp.Or(cmp.Compare(a.Transaction, b.Transaction), cmp.Compare(a.Branch, b.Branch)) >= 0 {
				e.Fatalf("%s/%d is listed after %s/%d", b.Transaction, b.Branch, a.Transaction, a.Branch)
			}
		}
		for _, b := range branches {
			if !slices.ContainsFunc(listed, b.is) {
				e.Fatalf("the prepared branch %s/%d is on no page", b.id, b.number)
			}
			b.expect("rollback", "done")
		}
	}},
	{name: "an unsigned listing request is rejected", doc: listingDoc, needs: []feature{lists, signs}, run: func(e *env) {
		a := retry(e.suite.target.StepTimeout, func() response {
			return e.exchange(e.suite.target.StepTimeout, http.MethodGet, e.url("in-doubt"), http.Header{}, nil)
		})
		e.checkDenied(a, "the listing request")
	}},
}

// listedBranch is one entry of the listing.
type listedBranch struct {
	Transaction string `json:"transaction"`
	Branch      uint32 `json:"branch"`
	Cluster     string `json:"cluster"`
}

// listingPage is one response of GET /in-doubt.
type listingPage struct {
	Service  string         `json:"service"`
	Identity string         `json:"identity"`
	Branches []listedBranch `json:"branches"`
	Next     string         `json:"next"`
}

func (b *branch) is(l listedBranch) bool { return l.Transaction == b.id && l.Branch == b.number }

// listed looks for the branch in the listing.
func (b *branch) listed() (cluster string, found bool) {
	all := b.env.listAll(1000)
	if i := slices.IndexFunc(all, b.is); i >= 0 {
		return all[i].Cluster, true
	}
	return "", false
}

// listAll reads all pages of the listing.
func (e *env) listAll(limit int) (all []listedBranch) {
	const maxBranches = 100_000 // as many as the coordinator reads
	for after := ""; len(all) <= maxBranches; {
		page := e.list(after, limit)
		all = append(all, page.Branches...)
		switch page.Next {
		case "":
			return all
		case after:
			e.Fatalf("the listing does not advance beyond %q", after)
		}
		after = page.Next
	}
	e.Fatalf("the listing has more than %d branches", maxBranches)
	return nil
}

func (e *env) list(after string, limit int) (page listingPage) {
	target := &e.suite.target
	query := url.Values{"limit": {strconv.Itoa(limit)}}
	if after != "" {
		query.Set("after", after)
	}
	a := retry(target.StepTimeout, func() response {
		h := http.Header{}
		e.sign(h, signature.InDoubt.Key, nil)
		return e.exchange(target.StepTimeout, http.MethodGet, fmt.Sprint(e.url("in-doubt"), "?", query.Encode()), h, nil)
	})
	e.checkStatus(a, "the listing request", http.StatusOK)
	switch err := json.Unmarshal([]byte(a.body), &page); {
	case err != nil:
		e.Fatalf("the listing is malformed: %v", err)
	case len(page.Branches) > limit:
		e.Fatalf("a page has %d branches, but its limit is %d", len(page.Branches), limit)
	case page.Service != "" && page.Service != target.Service,
		page.Identity != "" && target.Identity != "" && page.Identity != target.Identity:
		e.Fatalf("the listing names the service %q and the identity %q, which differ from the registration", page.Service, page.Identity)
	}
	return page
}
