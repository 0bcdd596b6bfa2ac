//go:build integration

package console_test

import (
	"html"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

var formAction = regexp.MustCompile(`<form class="form[^>]* action="([^"]+)"`)

// openForm returns the URL to which a form posts.
func (w *world) openForm(page string) string {
	w.t.Helper()
	r := w.request(page, nil)
	match := formAction.FindStringSubmatch(r.body)
	if match == nil {
		w.t.Fatalf("%s has no form: %+v", page, r)
	}
	return html.UnescapeString(match[1])
}

// flashAfter submits a form, and returns a page with its result.
func (w *world) flashAfter(action string, form url.Values) string {
	w.t.Helper()
	r := w.request(action, form)
	if len(r.cookies) == 0 {
		return r.body
	}
	return w.request("findings", nil, "Cookie", r.cookies[0].Name+"="+r.cookies[0].Value).body
}

func TestFormsOfARemovedServiceLeaveItsSuccessorAlone(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	bank := w.service("bank")
	actions := []string{w.openForm("rate?service=bank"), w.openForm("address?service=bank"), w.openForm("remove?service=bank")}
	spec := testkit.Must(w.Service(t.Context(), "bank")).ServiceSpec
	submitAll := func() {
		t.Helper()
		for _, action := range actions {
			page := w.flashAfter(action, url.Values{"reason": {"stale"}, "rate": {"5"}, bank.URL: {"http://127.0.0.1:1"}})
			if !strings.Contains(page, "bank is already gone") {
				t.Errorf("%s does not say that the service is gone", action)
			}
		}
	}
	testkit.Must(w.DeleteService(t.Context(), "bank"))
	submitAll()
	testkit.Must(w.PutService(t.Context(), spec))
	submitAll()
	if s, err := w.Service(t.Context(), "bank"); err != nil || s.State != wire.ServiceActive || s.CommitURL != spec.CommitURL || s.DeclaredRate() != 0 {
		t.Errorf("the successor has changed: %+v, %v", s, err)
	}
}

func TestFormOfAnInstanceLeavesItsSuccessorAlone(t *testing.T) {
	t.Parallel()
	w := newWorldOf(t, withoutLeases(), 1)
	register := func(instance, address string) {
		testkit.Must(w.PutService(t.Context(), wire.ServiceSpec{
			Name: "pods", Instance: instance, PrepareURL: address + "/prepare", CommitURL: address + "/commit", RollbackURL: address + "/rollback",
		}))
	}
	register("pod-0", w.service("a").URL)
	register("pod-1", w.service("b").URL)
	action := w.openForm("remove-instance?service=pods&instance=pod-1")
	register("pod-1", w.service("c").URL)
	page := w.flashAfter(action, url.Values{"reason": {"stale"}})
	if s := testkit.Must(w.Service(t.Context(), "pods")); len(s.Instances) != 2 || !strings.Contains(page, "has registered again") {
		t.Errorf("instances = %+v after:\n%s", s.Instances, page)
	}
}
