package wire

import (
	"errors"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/reason"
)

// eachURL calls f for every URL field of a valid registration.
func eachURL(f func(s *ServiceSpec, field string, url *string)) {
	for _, field := range []string{"http.prepare", "http.commit", "http.rollback", "http.status", "http.execute", "http.in_doubt", "actions.a.do", "actions.a.undo"} {
		const good = "http://h/p"
		s := &ServiceSpec{Name: "s", PrepareURL: good, CommitURL: good, RollbackURL: good, Actions: []Action{{Name: "a", DoURL: good}}}
		f(s, field, map[string]*string{
			"http.prepare": &s.PrepareURL, "http.commit": &s.CommitURL, "http.rollback": &s.RollbackURL, "http.status": &s.StatusURL,
			"http.execute": &s.ExecuteURL, "http.in_doubt": &s.InDoubtURL, "actions.a.do": &s.Actions[0].DoURL, "actions.a.undo": &s.Actions[0].UndoURL,
		}[field])
	}
}

func TestURLsThatCannotWorkAreRejected(t *testing.T) {
	for _, raw := range []string{
		"http://h:/p", "http://[::1]:/p", "http://http://h/p", "http://.shop.svc/p", "http://shop..svc/p", "http://a,b/p", "http://10.0.0.256/p",
		"http://h/orders/{id}/cancel", "http://h/p?id={order.id}", "http://h/{{ .Values.path }}", "http://h/${PREFIX}/p", "http://h/${PREFIX:-v1}/p",
		"http://h/$(PREFIX)/p", "http://h/$PREFIX/p", "http://h/p?key=$API_KEY", "http://h/orders/<order id>", "http://h/orders/:id/cancel",
		"http://h/can\u200bcel", "http://h/p?a=1\u00a0b", "http://h/p?a=1 ",
	} {
		eachURL(func(s *ServiceSpec, field string, url *string) {
			*url = raw
			if e, ok := errors.AsType[*reason.Error](s.Check()); !ok || e.Code != reason.InvalidURL || e.Details["field"] != field {
				t.Errorf("%s %q: %v", field, raw, s.Check())
			}
		})
	}
}

func TestUsableURLsAreKeptOrRepaired(t *testing.T) {
	for raw, repaired := range map[string]string{
		"http://h/a b?why=order failed&x=a b": "http://h/a b?why=order%20failed&x=a%20b",

		"http://h./p": "", "http://[::1]:80/p": "", "http://10.0.0.1/p": "", "http://my_service/p": "", "http://h/zürich": "", "http://h/v1/orders:cancel": "",
		"http://h/%7Bid%7D": "", `http://h/p?q={"a":1}`: "", "http://h/$batch?$top=1": "", "http://h/p?next=https://other:8443/": "",
	} {
		if repaired == "" {
			repaired = raw
		}
		eachURL(func(s *ServiceSpec, field string, url *string) {
			*url = raw
			err := s.Check()
			if s.RepairURLs(); err != nil || *url != repaired {
				t.Errorf("%s %q became %q: %v", field, raw, *url, err)
			}
		})
	}
}
