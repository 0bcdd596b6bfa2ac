package main

import (
	"encoding/json"
	"regexp"
	"strings"
	"testing"
)

func TestIdempotencyKeyFlagIsValidatedAndSent(t *testing.T) {
	const replay = `{"id":"` + someID + `","state":"committed","replayed":true,"branches":[],"idempotency_key":"order/4711"}`
	f, url := startFake(t, response{409, refusedBy("IDEMPOTENCY_KEY_IN_USE", "")}, response{200, replay})
	code, out, errText := assent(t, "", "txn", "submit", "--op", "a=1", "--idempotency-key", "order/4711", "--url", url)
	if wantTexts(t, out, "IDEMPOTENCY KEY order/4711", "REPLAYED"); code != exitOK {
		t.Errorf("submit: exit code %d, want 0 after a retry: %s", code, errText)
	}
	if code, out, _ := assent(t, "", "txn", "begin", "--idempotency-key", "order/4711", "--url", url); code != exitReplayed || out != someID+"\n" {
		t.Errorf("begin: exit code %d and output %q, want %d and the holder's ID", code, out, exitReplayed)
	}
	if code, _, errText := assent(t, "", "txn", "begin", "--idempotency-key", "", "--url", url); code != exitUsage || len(f.requests) != 3 {
		t.Errorf("an empty key: exit code %d after %d requests, want %d after 3: %s", code, len(f.requests), exitUsage, errText)
	}
	want := regexp.MustCompile(`"id":"\w{8}-\w{4}-796a-.*"idempotency_key":"order/4711"`) // the guide's example of the hash
	for _, request := range f.requests {
		if !want.MatchString(request) {
			t.Errorf("the request %s does not match %s", request, want)
		}
	}
}

// A command generates another id each time it runs, so the coordinator's advice to repeat the request would run the
// work twice.
func TestUnknownOutcomeAdvisesOnlyASafeRetry(t *testing.T) {
	const plainRetry = "retry the same request: it is executed only once"
	for _, command := range []string{"txn submit --op a=1", "txn begin"} {
		for _, c := range []struct {
			flags, advice string
			plainIsSafe   bool
		}{
			{"", "retry it safely with --id ID; without that flag, it can run twice", false},
			{"--id " + someID, "retry it safely with --id ID", true},
			{"--idempotency-key order/1", "transaction ID may or may not have been accepted; run the same command again", true},
		} {
			f, url := startFake(t, response{504, refusedBy("OUTCOME_UNKNOWN", plainRetry)})
			code, _, errText := assent(t, "", strings.Fields(command+" "+c.flags+" --url "+url)...)
			var sent struct{ ID string }
			if err := json.Unmarshal([]byte(strings.SplitN(f.requests[0], " ", 3)[2]), &sent); err != nil {
				t.Fatal(err)
			}
			advice := strings.Replace(c.advice, "ID", sent.ID, 1)
			if code != exitUnknown || !strings.Contains(errText, advice) || strings.Contains(errText, plainRetry) != c.plainIsSafe {
				t.Errorf("%s %s: exit code %d, want the advice %q:\n%s", command, c.flags, code, advice, errText)
			}
		}
	}
}
