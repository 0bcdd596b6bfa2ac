package remote

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/assent-tx/assent/internal/node/rm"
)

// canary is a secret that only its intended service may see.
const canary = "sk_canary/4f9a61+7720=="

func credentials(t *testing.T, origin, text string) map[string]Credential {
	t.Helper()
	u, err := url.Parse(origin)
	if err != nil {
		t.Fatal(err)
	}
	h, err := ParseHeaders([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return map[string]Credential{"stripe": {Origin: u, Header: func() http.Header { return h }}}
}

func withCredential(url, name string) rm.Endpoint {
	e := withAction(url)
	for _, action := range []string{"book", "mail"} {
		a := e.Actions[action]
		a.Credential = name
		e.Actions[action] = a
	}
	return e
}

func TestCredentialsAreSentOnlyToTheirHost(t *testing.T) {
	var got atomic.Pointer[http.Header]
	s := serve(t, func(w http.ResponseWriter, r *http.Request) { got.Store(&r.Header); fmt.Fprint(w, "1") })
	const text = "# of the shop\n\nauthorization: Bearer " + canary + "\r\nStripe-Version: 2026-01-01\n"
	cl := newClient(t, Config{Credentials: credentials(t, s.URL, text)})
	for _, phase := range []rm.Phase{rm.Do, rm.Undo} {
		if r := ask(t, cl, act(phase), withCredential(s.URL, "stripe")); r.Kind != rm.Executed && r.Kind != rm.Done {
			t.Fatal(told(r))
		}
		if h := *got.Swap(nil); h.Get("Authorization") != "Bearer "+canary || h.Get("Stripe-Version") != "2026-01-01" || h.Get("Idempotency-Key") == "" {
			t.Errorf("%s: headers = %v, want the credential and an idempotency key", phase, h)
		}
	}
	if r := ask(t, cl, act(rm.Do), withAction(s.URL)); r.Kind != rm.Executed || (*got.Swap(nil)).Get("Authorization") != "" {
		t.Errorf("an action without the credential got it: %s", told(r))
	}

	u, err := url.Parse(s.URL)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ origin, name, want string }{
		{s.URL, "other", `this node has no credential "other"`},
		{"https://" + u.Host, "stripe", `the credential "stripe" is for https://` + u.Host + ", and the action is at " + s.URL},
		{"http://" + u.Hostname(), "stripe", "is for http://127.0.0.1, and"},
		{"http://localhost:" + u.Port(), "stripe", "is for http://localhost:"},
	} {
		cl := newClient(t, Config{Credentials: credentials(t, c.origin, text)})
		r := ask(t, cl, act(rm.Do), withCredential(s.URL, c.name))
		if r.Kind != rm.Indefinite || !r.Undelivered || !strings.Contains(r.Reason, "not sent: ") || !strings.Contains(r.Reason, c.want) || got.Load() != nil {
			t.Errorf("%s, want %s", told(r), c.want)
		}
	}
}

func TestCredentialWithoutKeyIsNotSent(t *testing.T) {
	s := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the service was called") }))
	defer s.Close()
	origin, err := url.Parse(s.URL)
	if err != nil {
		t.Fatal(err)
	}
	cl := newClient(t, Config{Credentials: map[string]Credential{"pay": {Origin: origin, Header: func() http.Header { return nil }}}})
	if r := ask(t, cl, act(rm.Do), withCredential(s.URL, "pay")); !r.Undelivered || !strings.Contains(r.Reason, `"pay" has no key`) {
		t.Error(told(r))
	}
}

func TestSameOrigin(t *testing.T) {
	for _, c := range []struct {
		a, b string
		same bool
	}{
		{"https://api.test", "https://API.test:443/v1?x", true},
		{"http://api.test:80", "http://api.test", true},
		{"https://bücher.test", "https://xn--bcher-kva.test", true},
		{"https://api.test", "http://api.test", false},
		{"https://api.test", "http://api.test:443", false},
		{"https://api.test", "https://api.test:8443", false},
		{"https://api.test", "https://api.test@other.test", false},
		{"https://api.test", "https://api.test.other.test", false},
	} {
		a, err := url.Parse(c.a)
		if err != nil {
			t.Fatal(err)
		}
		b, err := url.Parse(c.b)
		if err != nil {
			t.Fatal(err)
		}
		if sameOrigin(a, b) != c.same {
			t.Errorf("%s and %s: %t", c.a, c.b, !c.same)
		}
	}
}

// A service may echo a credential, and responses are logged, displayed and stored.
func TestSecretsInResponsesAreRedacted(t *testing.T) {
	escaped := strings.ReplaceAll(canary, "/", `\/`)
	long := strings.Repeat("x", 190) // an excerpt would end within the secret
	for name, answer := range map[string]func(http.ResponseWriter){
		"result":         func(w http.ResponseWriter) { fmt.Fprintf(w, `{"sent":"Bearer %s"}`, canary) },
		"escaped result": func(w http.ResponseWriter) { fmt.Fprintf(w, `{"sent":"Bearer %s"}`, escaped) },
		"refusal": func(w http.ResponseWriter) {
			w.WriteHeader(422)
			fmt.Fprintf(w, `{"reason":%q,"message":%q}`, canary, canary)
		},
		"error": func(w http.ResponseWriter) { w.WriteHeader(401); fmt.Fprint(w, long, canary) },
		"redirect": func(w http.ResponseWriter) {
			w.Header().Set("Location", "http://127.0.0.1/?key="+canary)
			w.WriteHeader(302)
		},
		"no HTTP": func(w http.ResponseWriter) {
			c, _, err := http.NewResponseController(w).Hijack()
			if err != nil {
				t.Error(err)
				return
			}
			fmt.Fprintf(c, "%s\r\n\r\n", long+canary)
			_ = c.Close()
		},
	} {
		s := serve(t, func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			if r.Header.Get("X-Api-Key") != canary {
				t.Error("the service did not receive the credential")
			}
			answer(w)
		})
		cl := newClient(t, Config{Credentials: credentials(t, s.URL, "X-Api-Key: "+canary)})
		for _, phase := range []rm.Phase{rm.Do, rm.Undo} {
			r := ask(t, cl, act(phase), withCredential(s.URL, "stripe"))
			if text := fmt.Sprintf("%s %s %s %q", r.Reason, r.Message, r.Execution, r.Results); strings.Contains(text, "canary") {
				t.Errorf("%s: the secret leaked: %s", name, text)
			}
		}
	}
}

func TestWhichHeaderPartsAreRedacted(t *testing.T) {
	const answer = `{"session_id":"cs_1","account":"acct_12345","echo":"abcdefgh1234"}`
	for header, hidden := range map[string]string{
		"Cookie: session_id=abcdefgh1234; lang=en":  "abcdefgh1234",
		`Authorization: Token token="abcdefgh1234"`: "abcdefgh1234",
		"Authorization: Basic abcdefgh1234==":       "abcdefgh1234",
		"X-Auth: abcdefgh1234":                      "abcdefgh1234",
		"Stripe-Account: acct_12345":                "",
	} {
		h, err := ParseHeaders([]byte(header))
		if err != nil {
			t.Fatal(err)
		}
		if got := secretsOf(h).hideIn(answer); got != strings.ReplaceAll(answer, hidden, strings.Repeat("*", len(hidden))) {
			t.Errorf("%s: wrongly redacted as %s", header, got)
		}
	}
}

// A key that contains "=" is indistinguishable from a name=value pair.
func TestAKeyWithAnEqualsSignIsHidden(t *testing.T) {
	for _, key := range []string{"abcdefgh1234=x", "abcd=efgh", "a=b=abcdefgh1234", `v1"abcdefgh1234"`} {
		if got := secretsOf(http.Header{"X-Api-Key": {key}}).hideIn("bad key " + key); strings.Contains(got, "abcd") {
			t.Errorf("%s: the secret leaked: %s", key, got)
		}
	}
}
