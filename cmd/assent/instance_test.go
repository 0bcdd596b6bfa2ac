package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func writeDeclarations(t *testing.T, text string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "operations.yaml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

func TestServiceCommandsManageInstancesAndOperations(t *testing.T) {
	url, _ := serving(t)
	o := operator{t, url}
	file := writeDeclarations(t, `
operations:
  debit: {params: {account: integer}, locks: ["account/{account}", {key: rates, mode: shared}]}
  reset: {}
actions:
  book: {params: {room: string}, locks: ["room/{room}"]}
`)
	put := func(port string) string {
		base := "http://127.0.0.1:" + port
		return "service put bank --base " + base + " --action book=" + base + "/do --undo book=" + base + "/undo"
	}
	o.says(put("1"), exitOK)
	o.says(put("2")+" --instance pod:2 --operations "+file, exitOK, "- http://127.0.0.1:1/commit", "pod:2 http://127.0.0.1:2/commit", "outdated: debit, reset")
	o.says("service remove-instance bank - --reason replaced", exitOK, "removed instance - of bank")
	o.says("service get bank", exitOK, "OPERATIONS version", "debit account: integer account/{account}, rates (shared)", "reset - the whole service", "book (action) room: string room/{room}", "current")
	o.says("service remove-instance bank pod:2", exitRefused, "LAST_INSTANCE")
	o.says("service remove-instance bank other", exitRefused, "NOT_FOUND")
}

func TestCallsGoToTheInstanceInTheNodesZone(t *testing.T) {
	url, _ := serving(t, "--shards", "1", "--zone", "EU-1a")
	o := operator{t, url}
	calls := map[string]*atomic.Int32{"eu-1a": {}, "us-1": {}}
	for zone, count := range calls {
		mail := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { count.Add(1) }))
		defer mail.Close()
		o.says("service put mail --own-watermark --instance in-"+zone+" --zone "+zone+" --action send="+mail.URL, exitOK)
	}
	o.says("service get mail", exitOK, "INSTANCE ZONE ADDRESS", "in-us-1 us-1 http:", "WATERMARK its own")
	o.says("service put mail --zone a,b --action send=http://127.0.0.1:1/", exitRefused, "INVALID_SERVICE")
	const messages = 12
	for range messages {
		o.submits(`--op mail/send=1`, exitOK)
	}
	awaitBody(t, url+"/v1/services/mail", func(string) bool { return calls["eu-1a"].Load()+calls["us-1"].Load() >= messages })
	if far := calls["us-1"].Load(); far > 0 {
		t.Errorf("%d calls went to the far instance", far)
	}
}

func TestFailingInstanceIsReported(t *testing.T) {
	mail := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer mail.Close()
	url, _ := serving(t, "--shards", "1")
	o := operator{t, url}
	o.says("service put mail --instance up --action send="+mail.URL, exitOK)
	o.says("service put mail --instance down --action send=http://127.0.0.1:1/", exitOK)
	testkit.Await(t, "the instance fails", func() bool {
		o.submits(`--op mail/send=1`, exitOK)
		_, out, _ := assent(t, "", "service", "get", "mail", "--url", url)
		return strings.Contains(out, "FAILING since")
	})
	o.says("service get mail", exitOK, "FAILING since", "no failure")
}

func TestOperationsFilesOfInstancesAreReported(t *testing.T) {
	url, _ := serving(t, "--shards", "1")
	o := operator{t, url}
	for name, file := range map[string]string{"old": `{}`, "good": `{"digest":"aa"}`, "stale": `{"digest":"bb","error":"line 2"}`} {
		agent := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, `{"verify":{"run":"1","operations_file":%s}}`, file)
		}))
		defer agent.Close()
		o.says("service put bank --instance "+name+" --base "+agent.URL+" --status "+agent.URL, exitOK)
	}
	o.says("service verify bank", exitOK)
	awaitBody(t, url+"/v1/findings", func(body string) bool {
		return strings.Contains(body, "1 instance of bank cannot load") && strings.Contains(body, "good and stale differ")
	})
	o.says("service get bank", exitOK, "STATEMENTS differ", "(statements aa) no failure", "(statements bb) CANNOT LOAD its operations file: line 2")
	o.says("service remove-instance bank stale", exitOK)
	awaitBody(t, url+"/v1/findings", func(body string) bool {
		return !strings.Contains(body, "file_unusable") && !strings.Contains(body, "operations_pending")
	})
}

// awaitBody fetches a URL until accept returns true for its body. It gives up before the default lifetime of
// an instance has passed.
func awaitBody(t *testing.T, url string, accept func(string) bool) string {
	t.Helper()
	var status int
	var body string
	if !testkit.Poll(func() bool {
		status, body = testkit.Send(t.Context(), t, http.MethodGet, url, "")
		return status == http.StatusOK && accept(body)
	}) {
		t.Fatalf("%s still returns %d %.2000s", url, status, body)
	}
	return body
}

func TestInstancesExpire(t *testing.T) {
	url, _ := serving(t, "--instance-lifetime", "1s")
	o := operator{t, url}
	o.says("service put bank --base http://127.0.0.1:1", exitOK)
	o.says("service put bank --base http://127.0.0.1:2 --instance brief", exitOK)
	awaitBody(t, url+"/v1/services/bank", func(body string) bool { return !strings.Contains(body, "brief") })
}

func TestBadDeclarationFilesAreRejected(t *testing.T) {
	_, url := startFake(t, response{200, `{}`})
	for text, want := range map[string]string{
		"":                                "declares nothing",
		"debit: {}":                       `"debit" is not known`,
		"operations: {debit: {lock: []}}": `"operations.debit.lock" is not known`,
		"actions: {book: {}}":             "has no --action",
		`{"operations": {"debit": {"locks": [1]}}}`: "locks[0]",
	} {
		operator{t, url}.says("service put bank --base http://127.0.0.1:1 --operations "+writeDeclarations(t, text), exitUsage, want)
	}
}

func TestFailingInstanceIsShownQuoted(t *testing.T) {
	_, url := startFake(t, response{200, `{"name":"bank","instances":[{"name":"a","health":{"failing_since":"2026-01-02T03:04:05Z","last_error":"x\nSTATE removed"}}]}`})
	operator{t, url}.says("service get bank", exitOK, `"FAILING since 2026-01-02T03:04:05Z: x\nSTATE removed"`)
}
