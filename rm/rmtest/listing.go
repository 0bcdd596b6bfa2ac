package rmtest

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/url"

	"github.com/assent-tx/assent/internal/auth/signature"
	"github.com/assent-tx/assent/internal/rm"
)

func lists(t *Target) bool { return t.InDoubt }

// listingCases are the requirements for a participant that registers http.in_doubt.
var listingCases = []conformance{
	{name: "the listing has what is prepared, with its cluster", needs: lists, run: func(e *env) {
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
}

// listingPage is one response of GET /in-doubt.
type listingPage struct {
	Branches []struct {
		Transaction string `json:"transaction"`
		Branch      uint32 `json:"branch"`
		Cluster     string `json:"cluster"`
	} `json:"branches"`
	Next string `json:"next"`
}

// listed looks for the branch in all pages of the listing.
func (b *branch) listed() (cluster string, found bool) {
	b.env.Helper()
	const maxPages = 100 // as many as the coordinator reads
	after := ""
	for range maxPages {
		page := b.env.list(after)
		for _, l := range page.Branches {
			if l.Transaction == b.id && l.Branch == b.number {
				return l.Cluster, true
			}
		}
		if after = page.Next; after == "" {
			return "", false
		}
	}
	b.env.Fatalf("the listing has more than %d pages", maxPages)
	return "", false
}

func (e *env) list(after string) (page listingPage) {
	e.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), e.suite.target.StepTimeout)
	defer cancel()
	query := url.Values{"limit": {"1000"}}
	if after != "" {
		query.Set("after", after)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, e.suite.base+"/in-doubt?"+query.Encode(), http.NoBody)
	if err != nil {
		e.Fatalf("list: %v", err)
	}
	e.sign(req.Header, signature.InDoubt.Key, nil)
	resp, err := e.suite.client.Do(req)
	if err != nil {
		e.Fatalf("list: %v", err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, rm.MaxAnswerBytes))
	if err == nil {
		err = json.Unmarshal(body, &page)
	}
	if err != nil || resp.StatusCode != http.StatusOK {
		e.Fatalf("the response to the listing request is %d %.500s: %v", resp.StatusCode, body, err)
	}
	return page
}
