package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/assent-tx/assent/participant"
)

func TestCommitStallsUntilItsResponseStatesTheOutcome(t *testing.T) {
	url, _ := serving(t)
	o := operator{t, url}
	h := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/prepare":
			fmt.Fprint(w, `{"vote":"yes"}`)
		case "/commit":
			fmt.Fprint(w, `{"outcome":"committed"}`)
		default:
			http.NotFound(w, r)
		}
	}))
	defer h.Close()
	put := strings.ReplaceAll("service put a --prepare @/prepare --rollback @/rollback --commit @", "@", h.URL)
	o.says(put+"/typo", exitOK)
	id := o.submits("--op a=1 --wait decided", exitOK)
	o.awaits(id, "(calling "+h.URL+"/typo)")
	o.says(put+"/prepare", exitOK, "WARNING http.commit is the same URL")
	o.awaits(id, "status 200 without {")
	if text := o.says(put+"/commit", exitOK); strings.Contains(text, "WARNING") {
		t.Errorf("a correct registration gets a warning: %s", text)
	}
	o.awaits(id, "STATE committed")
}

func TestRefundThatFailsWithA200IsRetried(t *testing.T) {
	url, _ := serving(t)
	o := operator{t, url}
	var refunds atomic.Int32
	h := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		code := 0
		if r.URL.Path == "/book" {
			code = 52
		} else if r.URL.Path == "/refund" && refunds.Add(1) == 1 {
			code = 500
		}
		fmt.Fprintf(w, `{"code":%d}`, code)
	}))
	defer h.Close()
	o.says(strings.ReplaceAll(`service put p --action pay=@/pay --undo pay=@/refund --done-body pay={"code":0} --undone-body pay=[{"code":0}] `+
		`--action book=@/book --undo book=@/cancel --refused-body book={"code":51} --refused-body book={"code":52}`, "@", h.URL),
		exitOK, `refused on {"code":51}; refused on {"code":52}`, `done on {"code":0}; undone on {"code":0}`)
	o.awaits(o.submits("--op p/pay=1 --op p/book=1 --wait none", exitOK), "STATE aborted")
	if n := refunds.Load(); n < 2 {
		t.Errorf("%d refunds, want the failed one and its retry", n)
	}
	o.says("service put p --action pay="+h.URL+" --done-body pay={code:0}", exitUsage, "quoted for the shell")
}

func TestUnlistedRefusalCanBeListedWhileItIsRetried(t *testing.T) {
	url, _ := serving(t)
	o := operator{t, url}
	h := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"code":51}`) }))
	defer h.Close()
	put := strings.ReplaceAll(`service put p --action pay=@/pay --undo pay=@/refund --done-body pay={"code":0}`, "@", h.URL)
	o.says(put, exitOK)
	id := o.submits("--op p/pay=1 --wait none", exitOK)
	o.awaits(id, "refused_bodies")
	o.says(put+` --refused-body pay={"code":51}`, exitOK)
	o.awaits(id, "DOUBTED p/pay: refused") // the earlier attempts had an unknown outcome
}

func TestGoSDKRegistersResponseRules(t *testing.T) {
	url, _ := serving(t)
	h := httptest.NewServer(http.NotFoundHandler())
	defer h.Close()
	code := func(n int) []map[string]any { return []map[string]any{{"code": n}} }
	err := participant.Register(t.Context(), nil, url, "p", participant.Registration{
		HTTP: participant.Endpoints{Prepare: h.URL, Commit: h.URL, Rollback: h.URL},
		Actions: map[string]participant.ActionEndpoints{
			"pay": {Do: h.URL + "/pay", Undo: h.URL + "/refund", DoneBodies: code(0), RefusedBodies: code(51), UndoneBodies: code(1)},
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	o := operator{t, url}
	o.says("service get p", exitOK, `refused on {"code":51}; done on {"code":0}; undone on {"code":1}`)
}

func TestServicesAreListedByResource(t *testing.T) {
	url, _ := serving(t)
	o := operator{t, url}
	h := httptest.NewServer(http.NotFoundHandler())
	defer h.Close()
	o.says("service put hotel --resource rooms,b&b --base "+h.URL, exitOK)
	o.says("service put hostel --resource rooms --base "+h.URL, exitOK)
	o.says("service list --resource rooms", exitOK, "hotel", "hostel")
	o.says("service list --resource room", exitOK, `no service has registered the resource "room"`)
	if text := o.says("service list --resource b&b", exitOK, "hotel"); strings.Contains(text, "hostel") {
		t.Errorf("the list is not filtered: %s", text)
	}
}
