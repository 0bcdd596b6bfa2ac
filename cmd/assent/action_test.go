package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestActionFlagsBuildTheExpectedRequests(t *testing.T) {
	for args, want := range map[string]string{
		"service put h --action b=http://h/b?x=1,2 --undo b=http://h/u --tombstone b --refused b=402,404 --credential b=key --action-timeout b=9s": `/h {"actions":{"b":{"do":"http://h/b?x=1,2","undo":"http://h/u","tombstone":true,"refused":[402,404],"credential":"key","timeout":"9s"}}}`,

		"service put h --action b=http://h/b --undo b=http://h/u --done b=200,202 --undone b=[409] --retry b=422 --action m=http://h/m --any-body m": `{"b":{"do":"http://h/b","undo":"http://h/u","done":[200,202],"undone":[409],"retry":[422]},"m":{"do":"http://h/m","any_body":true}}`,
		"service put h --base http://h --in-doubt http://h/d": `"status":"http://h/status","in_doubt":"http://h/d"}`,
		"txn list --state Failing":                            "state=failing",
		"txn list --state in-doubt":                           "state=in_doubt",

		"txn submit --op h/b=1 --op h=2 --lock h=k --shared h/b=r":    `[{"service":"h","payload":1,"locks":[{"key":"r","mode":"shared"}],"action":"b"},{"service":"h","payload":2,"locks":[{"key":"k","mode":"exclusive"}]}]`,
		`txn submit --op h/b="a/b=c" --lock h=k`:                      `"payload":"a/b=c","locks":[{"key":"k","mode":"exclusive"}],"action":"b"}`,
		"txn submit --after-commit h/m=2 --delay 9s --op h/b=1":       `"action":"b"},{"service":"h","payload":2,"action":"m","when":"after_commit","delay":"9s"}]`,
		"txn step x 1 --now --op h/b=1 --after-commit h/m=2":          `"action":"b","when":"now"},{"service":"h","payload":2,"action":"m","when":"after_commit"}]`,
		"service put h --action m=http://h/m --validate m=http://h/v": `"validate":"http://h/v"`,
		"txn submit --op h=1 --op h/m=2 --op g/m=3 --order h=a=b":     `"payload":1},{"service":"h","payload":2,"action":"m","order":"a=b"},{"service":"g","payload":3,"action":"m"}]`,
		"txn step x 1 --op h/b=1 --op h/m=2 --op h/m=3 --order h/m=k": `"action":"b"},{"service":"h","payload":2,"action":"m","order":"k"},{"service":"h","payload":3,"action":"m","order":"k"}]`,
		"txn begin --check h/c=7":                                     `"check":{"service":"h","action":"c","payload":7}`,
	} {
		f, url := startFake(t, response{200, committedTx})
		code, _, errText := assent(t, "", append(strings.Fields(args), "--url", url, "-o", "json")...)
		if code != exitOK || len(f.requests) != 1 || !strings.Contains(f.requests[0], want) {
			t.Errorf("%s: exit code %d, sent %s, want %s\n%s", args, code, f.requests, want, errText)
		}
	}
}

func TestWrongActionFlagsSendNothing(t *testing.T) {
	f, url := startFake(t, response{200, committedTx})
	const put = "service put h --action b=http://h/b "
	for args, want := range map[string]string{
		put + "--action m":                                "expected ACTION=URL",
		put + "--undo b=":                                 "expected ACTION=URL",
		put + "--action b=http://h/c":                     "twice",
		put + "--undo c=http://h/u":                       `no --action is named "c"`,
		put + "--tombstone c":                             `no --action is named "c"`,
		put + "--refused b=no":                            "HTTP statuses",
		put + "--done b=2xx":                              "HTTP statuses",
		put + "--done b=,":                                "HTTP statuses",
		put + "--retry 422":                               "expected ACTION=STATUS",
		put + "--undone c=409":                            `no --action is named "c"`,
		put + "--any-body c":                              `no --action is named "c"`,
		put + "--in-doubt http://h/d":                     "--prepare",
		"txn resolve --note n":                            "--restored",
		"txn resolve x --restored --note n":               "not both",
		put + "--action-timeout b=5":                      "unit",
		put + "--commit http://h/c":                       "--prepare",
		"txn submit --op h/=1":                            "SERVICE/ACTION=JSON",
		"txn submit --after-commit h=1":                   "expected SERVICE/ACTION=JSON",
		"txn submit - --after-commit h/m=1":               "not both",
		"txn submit --op h/m=1 --delay 1s":                "--delay without --after-commit",
		"txn submit --op h/b=1 --lock h/c=k":              "no --op names",
		"txn step x 1 --now --after-commit h/m=1":         "--now without --op",
		put + "--validate c=http://h/v":                   `no --action is named "c"`,
		"txn submit --op h/m=1 --order k":                 "expected SERVICE=KEY",
		"txn submit --op h=1 --order h=k":                 "names an action of",
		"txn submit --op h/m=1 --order h=k --order h/m=l": "already has the order key",
		"txn begin --check h/c":                           "expected SERVICE/ACTION=JSON",
		"txn resolve x --note n --after-commit no":        `"drop"`,
	} {
		code, _, errText := assent(t, "", append(strings.Fields(args), "--url", url)...)
		if code != exitUsage || !strings.Contains(errText, want) || len(f.requests) > 0 {
			t.Errorf("%s: exit code %d, sent %q, want %q in:\n%s", args, code, f.requests, want, errText)
		}
	}
}

// A real coordinator takes a minute to call an undo stuck.
func TestStuckUndosAreShown(t *testing.T) {
	const (
		stuck   = `{"id":"x","state":"aborting","branches":[{"id":"2","service":"h","action":"b","when":"before_commit","state":"stuck"}]}`
		service = `{"name":"h","actions":{"b":{"do":"http://h/b"}},"health":{"stuck":3}}`
	)
	for _, c := range []struct{ args, response, want string }{
		{"txn get x", stuck, "STUCK h/b:"},
		{"txn get x", stuck, "assent txn settle x 2 undone"},
		{"txn list", `{"transactions":[` + stuck + `]}`, "STUCK h/b assent txn get ID"},
		{"service get h", service, "STUCK 3 to undo: assent txn list --service h --state stuck"},
		{"service list", `{"services":[` + service + `]}`, "b; 3 STUCK"},
	} {
		_, url := startFake(t, response{200, c.response})
		operator{t, url}.says(c.args, exitOK, c.want)
	}
}

func TestStatusCodeFlagsAcceptCommonForms(t *testing.T) {
	for _, text := range []string{"b=200,202", "b = 200, 202,", "b=200 202", "b=[200 202]", `"b"="200;202"`, "b=“200,\u00a0202”\r"} {
		f, url := startFake(t, response{200, aService})
		code, _, errText := assent(t, "", "service", "put", "h", "--action", "b=http://h/b", "--done", text, "--url", url)
		if code != exitOK || !strings.Contains(f.requests[0], `"done":[200,202]`) {
			t.Errorf("%q: exit code %d, sent %q\n%s", text, code, f.requests, errText)
		}
	}
}

func TestResponseRulesAreShown(t *testing.T) {
	url, _ := serving(t)
	o := operator{t, url}
	h := httptest.NewServer(http.NotFoundHandler())
	defer h.Close()
	o.says(strings.ReplaceAll("service put h --base @ --in-doubt @/d --action b=@/b --undo b=@/u --done b=200,202 --undone b=409 --retry b=422 --any-body b", "@", h.URL), exitOK)
	o.says("service get h", exitOK, "IN DOUBT "+h.URL+"/d", "retried on [422]; done on [200 202]; undone on [409]; any body")
}

func TestStatesOfActionsAreExplained(t *testing.T) {
	tx := func(fields, branch string) string {
		return `{"id":"x",` + fields + `,"branches":[{"id":"2","service":"h","action":"b",` + branch + `}]}`
	}
	failing := func(cause string) string {
		return `{"name":"h","health":{"failures":3,"failing_since":"2026-01-02T03:04:05Z","last_error":"e","cause":"` + cause + `"}}`
	}
	inDoubt := tx(`"state":"aborting"`, `"state":"doubted"`)
	restored := tx(`"state":"committed","hazard":true,"restored":true`, `"state":"held"`)
	for _, c := range []struct{ args, response, want, not string }{
		{"txn get x", inDoubt, "DOUBTED h/b: refused, but an earlier attempt", "HAZARD"},
		{"txn list", `{"transactions":[` + inDoubt + `]}`, "DOUBTED h/b", "HAZARD"},
		{"txn get x", tx(`"state":"aborted","hazard":true`, `"state":"hazard","hazard":"unknown"`), "Idempotency-Key x/2/do", "RESTORED"},
		{"txn get x", restored, "providers, then: assent txn resolve x --note ... --after-commit run", "HAZARD"},
		{"txn list", `{"transactions":[` + restored + `]}`, "RESTORED; HELD h/b", "HAZARD"},
		{"txn get x", tx(`"state":"preparing","hazard":true,"restored":true`, `"state":"acting"`), "once it has ended", "assent txn resolve"},
		{"txn get x", tx(`"state":"aborted","hazard":true,"restored":true`, `"state":"hazard","hazard":"unknown"`), "HAZARD a branch", "SETTLED"},
		{"txn get x", tx(`"state":"committed","restored":true`, `"state":"done"`), "has been resolved", "assent txn resolve"},
		{"txn get x", tx(`"state":"aborted","abort":{"reason":"VOTED_NO","retry":true}`, `"state":"undone"`), "RETRY retrying the work", "omitted"},
		{"txn get x", tx(`"state":"aborted","abort":{"reason":"VOTED_NO"}`, `"state":"undone","results_omitted":true`), "data omitted", "RETRY"},
		{"txn get x", tx(`"state":"active","waits_for":{"key":"k","mode":"X"}`, `"state":"waiting"`), "requested by other transactions", "HAZARD"},
		{"service get h", failing("SLOW"), "check that it is alive; if it only needs more time: assent service put with --action-timeout", "slow"},
		{"service get h", failing("IN_PROGRESS"), "--done ACTION=200,202", "not responding"},
		{"service get h", failing("ERROR_IN_BODY"), "--done-body", "not responding"},
		{"service get h", failing("ERROR_RESPONSE"), "failing since", "not responding"},
		{"service get h", failing(""), "failing since", "not responding"},
		{"service get h", failing("RATE_LIMITED"), "--calls-per-second", "not responding"},
		{"service list", `{"services":[` + failing("ERROR_RESPONSE") + `]}`, "with errors since", "not since"},
		{"service list", `{"services":[` + failing("SLOW") + `]}`, "not in time since", "slow"},
	} {
		_, url := startFake(t, response{200, c.response})
		if text := (operator{t, url}).says(c.args, exitOK, c.want); strings.Contains(text, c.not) {
			t.Errorf("%s: %q in: %s", c.args, c.not, text)
		}
	}
}

// operator runs commands against one coordinator.
type operator struct {
	t   *testing.T
	url string
}

// says runs a command, checks its exit code and output, and returns the output with whitespace
// collapsed.
func (o operator) says(args string, code int, want ...string) string {
	o.t.Helper()
	got, out, errText := assent(o.t, "", append(strings.Fields(args), "--url", o.url)...)
	text := strings.Join(strings.Fields(out+errText), " ")
	if got != code || slices.ContainsFunc(want, func(w string) bool { return !strings.Contains(text, w) }) {
		o.t.Fatalf("%s: exit code %d, want %d and %q in:\n%s%s", args, got, code, want, out, errText)
	}
	return text
}

func (o operator) submits(flags string, code int, want ...string) (id string) {
	o.t.Helper()
	id = driver.NewID().String()
	o.says("txn submit --timeout 5m --id "+id+" "+flags, code, want...)
	return id
}

// awaits polls a transaction until its description contains want.
func (o operator) awaits(id, want string) {
	o.t.Helper()
	for end := time.Now().Add(30 * time.Second); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		if strings.Contains(o.says("txn get "+id, exitOK), want) {
			return
		}
	}
	o.says("txn get "+id, exitOK, want)
}

// withHotel starts a coordinator and services for it. mailed counts the mails with a payload.
func withHotel(t *testing.T, flags ...string) (o operator, mailed func(payload string) int) {
	t.Helper()
	var mu sync.Mutex
	mails := map[string]map[string]bool{} // their keys, by payload
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		switch r.URL.Path {
		case "/prepare", "/commit", "/rollback":
			testkit.ServeAgreement(w, r)
		case "/book":
			fmt.Fprint(w, `{"room":12}`)
		case "/full":
			w.WriteHeader(http.StatusPaymentRequired)
		case "/down":
			w.WriteHeader(http.StatusInternalServerError)
		case "/mail":
			mu.Lock()
			defer mu.Unlock()
			if mails[string(body)] == nil {
				mails[string(body)] = map[string]bool{}
			}
			mails[string(body)][r.Header.Get("Idempotency-Key")] = true
		}
	}))
	t.Cleanup(s.Close)
	url, _ := serving(t, flags...)
	o = operator{t, url}
	for _, service := range []string{
		"hotel --action book=@/book --undo book=@/ok --action full=@/full --undo full=@/ok --refused full=402 --action mail=@/mail",
		"broken --action book=@/book --undo book=@/down --action slow=@/down --undo slow=@/ok --tombstone slow --action mail=@/down",
		"bank --prepare @/prepare --commit @/down --rollback @/ok",
	} {
		o.says("service put "+strings.ReplaceAll(service, "@", s.URL), exitOK)
	}
	return o, func(payload string) int {
		mu.Lock()
		defer mu.Unlock()
		return len(mails[payload])
	}
}

func TestTxnCommandsRunActions(t *testing.T) {
	o, mailed := withHotel(t)
	o.says("service get hotel", exitOK, "OUTBOX empty", "refused on [402]", "/mail none: runs after the commit")
	o.awaits(o.submits("--op hotel/book=1 --op hotel/mail=1", exitOK, `result of hotel/book: {"room":12}`), "hotel/mail done")
	o.awaits(o.submits("--op hotel/book=2 --op hotel/full=2 --op hotel/mail=2", exitFailed, "ACTION_REFUSED"), "hotel/book undone")

	id := o.says("txn begin --idle-timeout 1m", exitOK)
	o.says("txn step "+id+" 1 --now --op hotel/book=3 --after-commit hotel/mail=3", exitOK, `{"room":12}`)
	o.says("txn commit "+id, exitOK)
	o.awaits(id, "hotel/mail done")

	id = o.says("txn begin --idle-timeout 1m --check hotel/book=4", exitOK)
	o.says("txn step "+id+" 1 --after-commit hotel/mail=4", exitOK, "decides if the client is silent")
	o.says("txn commit "+id, exitOK)
	o.awaits(id, "hotel/mail done")
	if got := []int{mailed("1"), mailed("2"), mailed("3"), mailed("4")}; !slices.Equal(got, []int{1, 0, 1, 1}) {
		t.Errorf("mails: %v", got)
	}
}

func TestFailingUndoIsSettled(t *testing.T) {
	o, _ := withHotel(t)
	for outcome, want := range map[string]string{"undone": "SETTLED", "done": "HAZARD"} {
		id := o.submits("--op broken/book=1 --op hotel/full=1", exitFailed)
		o.awaits(id, "assent txn settle "+id+" 1 undone")
		o.says("txn settle "+id+" 1 done --reason r --dry-run", exitOK, "would cause a hazard")
		o.says("txn settle "+id+" 1 "+outcome+" --reason r", exitOK, want, "settled as "+outcome)
		o.says("txn resolve "+id+" --note n", exitOK, "STATE aborted")
	}
}

func TestHeldActionsAreRunOrDropped(t *testing.T) {
	o, mailed := withHotel(t)
	for _, c := range []struct {
		choice, state string
		mails         int
	}{{"drop", "dropped", 0}, {"run", "done", 1}} {
		id := o.submits("--op bank=1 --op hotel/mail=1", exitOK)
		o.says("txn settle "+id+" 1 rolled_back --force --reason r", exitOK, "HELD hotel/mail", "--after-commit run")
		o.says("txn list --state hazard", exitOK, "HAZARD; HELD hotel/mail")
		o.says("txn resolve "+id+" --note n", exitRefused, "add --after-commit run")
		o.says("txn resolve "+id+" --note n --after-commit "+c.choice, exitOK)
		if o.awaits(id, "hotel/mail "+c.state); mailed("1") != c.mails {
			t.Errorf("%s: %d mails", c.choice, mailed("1"))
		}
	}
}

func TestCommandsReportActionAndOutboxLimits(t *testing.T) {
	o, _ := withHotel(t, "--max-prepared-time", "50ms", "--max-outbox-actions", "2", "--max-outbox-bytes", "2KiB", "--max-request-bytes", "2KiB")
	o.submits("--op bank=1 --op broken/slow=1", exitFailed, "PREPARED_TOO_LONG", "50 ms")

	large := `--op broken/mail="` + strings.Repeat("x", 1200) + `"`
	failing := o.submits(large, exitOK)
	o.submits(large+" --retry-for 0s", exitUnknown, "OUTBOX_FULL")
	delayed := o.submits("--after-commit broken/mail=1 --delay 1h", exitOK)
	o.submits("--op broken/mail=1 --retry-for 0s", exitUnknown, "OUTBOX_FULL")
	o.submits("--op hotel/mail=1", exitOK)

	o.awaits(failing, "assent txn settle "+failing+" 1 done")
	if text := o.says("service wake broken", exitOK); strings.Contains(text, "no pending calls") {
		t.Errorf("with a full outbox: %s", text)
	}
	o.says("service list", exitOK, "book,mail,slow; 2 in the outbox")
	o.says("service get broken", exitOK, "OUTBOX 2 after-commit actions pending")
	o.says("txn list --service broken --state outbox --oldest-first", exitOK, failing, delayed, "OUTBOX broken/mail")
	o.says("txn get "+delayed, exitOK, "due at", "1 undone --reason")
	if text := o.says("txn settle "+delayed+" 1 undone --reason r", exitOK, "broken/mail dropped"); strings.Contains(text, "resolve") {
		t.Errorf("there is nothing to resolve: %s", text)
	}
	o.says("txn settle "+failing+" 1 done --reason r", exitOK, "broken/mail done")
	o.submits(large, exitOK)
	o.says("service delete broken --request-wait 1s", exitUnknown, "1 action in its outbox")
}
