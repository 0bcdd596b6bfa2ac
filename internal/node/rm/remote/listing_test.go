package remote

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/signature"
)

func TestListingIsRequestedByPage(t *testing.T) {
	c := call(rm.List)
	key := signature.NewClusterKey()
	c.After = "a/1&b"
	s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if got := r.Method + " " + r.RequestURI; got != "GET /in-doubt?tenant=a%20b&limit=1000&after=a%2F1%26b" {
			t.Error(got)
		}
		keys := []signature.Key{key.Derive("ledger")}
		if _, err := signature.Verify(r.Header, keys, nil); err != nil || signature.VerifySubject(r.Header, keys, signature.InDoubt) != nil {
			t.Errorf("not signed as a listing: %v, %v", r.Header, err)
		}
		fmt.Fprintf(w, `{"service":"ledger","branches":[{"transaction":"%s","branch":2,"cluster":"c1","since_ms":5000}],"next":"n"}`, c.Txn)
	})
	r := ask(t, newClient(t, signingWith(key)), c, rm.Endpoint{InDoubtURL: s.URL + "/in-doubt?tenant=a b", FinishTimeout: deadline})
	want := rm.Prepared{Txn: c.Txn, Branch: 2, Cluster: "c1", Since: time.UnixMilli(5000)}
	if r.Kind != rm.Known || r.Listing.Next != "n" || len(r.Listing.Branches) != 1 || r.Listing.Branches[0] != want {
		t.Errorf("result = %+v, listing = %+v; want one branch and a next page", r, r.Listing)
	}
}

func TestListingsThatAreRejected(t *testing.T) {
	c := call(rm.List)
	c.Identity = "data-1"
	branch := fmt.Sprintf(`{"transaction":"%s","branch":1}`, c.Txn)
	for body, want := range map[string]string{
		`{"branches":[]}`:                       "",
		`{"branches":null,"identity":"data-1"}`: "",
		`{}`:                                    "not a listing",
		`<html>`:                                "not a listing",
		`{"branches":[],"service":"other"}`:     `the service "other"`,
		`{"branches":[],"identity":"data-2"}`:   "a database other than",
		`{"branches":[{"transaction":"../x","branch":1}]}`:                         `transaction "../x"`,
		`{"branches":[` + strings.Replace(branch, ":1", ":0", 1) + `]}`:            "no branch number",
		`{"branches":[` + strings.Repeat(branch+",", rm.MaxListed) + branch + `]}`: "more than the 1000",
		`{"branches":[],"next":"` + strings.Repeat("n", 2000) + `"}`:               "not a listing",
	} {
		if r := decodeListing(c, 200, []byte(body)); (r.Kind == rm.Known) != (want == "") || !strings.Contains(r.Reason, want) {
			t.Errorf("%.80s: unexpected result %s", body, told(r))
		}
	}
}

func TestListingReportsAFailingCleanup(t *testing.T) {
	r := decodeListing(call(rm.List), 200, []byte(`{"branches":[],"cleanup_failure":{"age_ms":5000,"error":"permission denied"}}`))
	if r.Kind != rm.Known || r.Listing.Cleanup.AgeMs != 5000 || r.Listing.Cleanup.Error != "permission denied" {
		t.Errorf("result = %+v, listing = %+v", r, r.Listing)
	}
}
