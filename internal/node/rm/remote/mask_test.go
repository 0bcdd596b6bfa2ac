package remote

import (
	"fmt"
	"net/http"
	"net/url"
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

func TestEchoedURLIsHiddenInAnyEncoding(t *testing.T) {
	const target = "/hooks/" + webhookToken + "?key=QuerySecret%2B%3D&to=Ab%2FCd%2BEf+Gh&s=7f3a9c21&mode=production&api=2024-01-01"
	called, err := url.Parse("https://chat.example" + target)
	if err != nil {
		t.Fatal(err)
	}
	decoded, err := url.QueryUnescape(target)
	if err != nil {
		t.Fatal(err)
	}
	encoded := url.QueryEscape(target)
	for _, page := range []string{
		encoded,
		url.QueryEscape(encoded),
		decoded,
		strings.NewReplacer("/", "&#x2F;", "=", "&#61;", "&", "&amp;", "+", "&plus;").Replace(decoded),
		strings.NewReplacer("/", `\/`, "+", `\u002b`, "&", `\u0026`).Replace(decoded),
		"no hook " + webhookToken + " with the key QuerySecret+= and the signature 7f3a9c21",
		"100%" + webhookToken,
		strings.Repeat(".", maxExcerptBytes) + encoded[:strings.Index(encoded, "%252B")+2], // the excerpt ends within an escape
	} {
		got := hideEchoedURL(page, called)
		for _, secret := range []string{webhookToken[4:12], "QuerySecret", "Cd", "7f3a9c21"} {
			if strings.Contains(got, secret) {
				t.Errorf("%s is shown as %s", page, got)
			}
		}
	}
	const ordinary = "hooks are off in production mode since 2024-01-01: 100% of the key &amp; more"
	if got := hideEchoedURL(ordinary, called); got != ordinary {
		t.Errorf("%s is shown as %s", ordinary, got)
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
