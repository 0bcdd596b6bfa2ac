package rmhttp

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/node/rm"
)

const (
	webhookToken  = "aB3dE5fG7hI9jK1lM2nO4pQ6"
	webhookTarget = "/hooks/" + webhookToken + "/post?v=1&key=QuerySecret"
)

// callWebhook calls an action and a participant whose URLs contain secrets.
func callWebhook(t *testing.T, respond http.HandlerFunc) (base string, results []rm.Result) {
	t.Helper()
	s, cl := serve(t, respond), newClient(t, Config{})
	e := withAction(s.URL)
	e.PrepareURL, e.PrepareTimeout = s.URL+webhookTarget, deadline
	for name, action := range e.Actions {
		action.DoURL = e.PrepareURL
		e.Actions[name] = action
	}
	for _, c := range []*rm.Call{act(rm.Do), call(rm.Prepare)} {
		results = append(results, ask(t, cl, c, e))
	}
	return s.URL, results
}

func TestRedirectsAreMaskedLikeTheCalledURL(t *testing.T) {
	for location, want := range map[string]string{
		"https://chat.example" + webhookTarget:                      "https://chat.example/hooks/***/post",
		"https://app:password@chat.example/login#" + webhookToken:   "https://chat.example/login",
		"//chat.example/login?next=%2Fhooks%2F" + webhookToken:      "http://chat.example/login",
		"/v2/hooks/zY9xW8vU7tS6rQ5pO4nM/post?session=AnotherSecret": "BASE/v2/hooks/***/post",
		"post/?key=QuerySecret":                                     "BASE/hooks/***/post/",
		"https://chat.example/%zz" + webhookTarget:                  "an invalid URL",
		"chat:" + webhookToken:                                      "an invalid URL",
	} {
		base, results := callWebhook(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Location", location)
			w.WriteHeader(http.StatusMovedPermanently)
		})
		want = strings.ReplaceAll("status 301 to "+want+": redirects are not followed, register the service's final URL (calling BASE/hooks/***/post)", "BASE", base)
		for _, r := range results {
			if r.Reason != want {
				t.Errorf("%s: %s, want %s", location, r.Reason, want)
			}
		}
	}
}

func TestErrorPagesDoNotRevealTheCalledURL(t *testing.T) {
	for _, c := range []struct {
		status int
		body   string
	}{
		{404, "<pre>Cannot POST " + webhookTarget + "</pre>"},
		{404, "Not found: " + strings.ReplaceAll(webhookTarget, "&", "&amp;")},
		{500, `{"path":"` + strings.ReplaceAll(webhookTarget, "/", `\/`) + `"}`},
		{503, `{"unavailable":true,"error":"no upstream for ` + webhookTarget + `"}`},
		{422, `{"title":"rejected","detail":"POST ` + webhookTarget + `"}`},
		{200, "<html>POST " + webhookTarget},
		{404, strings.Repeat(".", maxExcerptBytes-20) + webhookTarget}, // the excerpt ends within the token
	} {
		_, results := callWebhook(t, func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(c.status)
			fmt.Fprint(w, c.body)
		})
		for _, r := range results {
			if text := r.Reason + r.Message; strings.Contains(text, webhookToken[:4]) || strings.Contains(text, "QuerySecret") || !strings.Contains(text, "****") {
				t.Errorf("%d %s is shown as %s", c.status, c.body, text)
			}
		}
	}
}

// A result may name what the URL names, such as an account, and the undo needs it.
func TestResultsKeepPartsOfTheCalledURL(t *testing.T) {
	result := `{"href":"/hooks/` + webhookToken + `/7"}`
	_, results := callWebhook(t, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, result) })
	if r := results[0]; r.Kind != rm.Executed || string(r.Results[0]) != result {
		t.Errorf("%+v, want the result %s", r, result)
	}
}
