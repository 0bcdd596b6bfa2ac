package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/assent-tx/assent/internal/node/auth/login/jwttest"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

func TestReasonFlagIsSentWithAdminRequests(t *testing.T) {
	var got atomic.Value
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet {
			got.Store(r.Header.Get(rest.ReasonHeader))
		}
		_, _ = w.Write([]byte("{}"))
	}))
	defer s.Close()
	for _, command := range []string{
		"cluster drain n2", "cluster undrain n2", "cluster remove n2", "cluster replicas 3", "cluster transfer 0", "cluster release",
		"history accept-loss --yes",
		"service put a --base " + s.URL, "service delete a", "txn rollback 01990000-0000-7000-8000-000000000001",
	} {
		got.Store("nothing")
		args := append(strings.Fields(command), "--url", s.URL, "--reason")
		if code, _, text := assent(t, "", append(args, strings.Repeat("x", wire.MaxReasonBytes+1))...); code != exitUsage || got.Load() != "nothing" {
			t.Errorf("%s with too long a reason: %d, %s", command, code, text)
		}
		if _, _, text := assent(t, "", append(args, "café 1")...); got.Load() != "caf%C3%A9%201" {
			t.Errorf("%s: sent %q: %s", command, got.Load(), text)
		}
	}
}

func TestAuditPrintsEntriesAndNextPageToken(t *testing.T) {
	_, url := startFake(t, response{200, `{"entries":[{"at":"2026-03-02T09:14:07Z","action":"delete","subject":"hotel","by":"ops","reason":"closed\nfor good"}],"next_page_token":"1-0-1"}`})
	code, out, text := assent(t, "", "audit", "--url", url)
	if words := strings.Join(strings.Fields(out), " "); code != 0 || !strings.Contains(words, "ops delete hotel") || !strings.HasSuffix(words, "--page-token 1-0-1") || strings.Contains(out, "\nfor good") {
		t.Errorf("%d: %s%s", code, out, text)
	}
}

func TestAuditEscapesControlCharacters(t *testing.T) {
	const text = "a\u202eb\u009bc\u2066d\\u001b[2J"
	for _, output := range []string{"text", "json"} {
		_, url := startFake(t, response{200, fmt.Sprintf(`{"entries":[{"action":"resolve","subject":"%s","by":"%[1]s","detail":"%[1]s","reason":"%[1]s"}]}`, text)})
		if _, out, _ := assent(t, "", "audit", "--url", url, "-o", output); strings.ContainsAny(out, "\u202e\u009b\u2066\x1b") || strings.Count(out, `a\u202eb`) != 4 {
			t.Errorf("as %s: %q", output, out)
		}
	}
}

// On a real node, the audit trail records the subject of the caller's JWT.
func TestAuditNamesTheSubjectOfAJWT(t *testing.T) {
	s, sso := newSecured(t), jwttest.Start(t)
	s.write("n1/identities.yaml", s.read("n1/identities.yaml")+fmt.Sprintf(
		"issuers: [{issuer: %q, name: sso, audience: assent, ca: %q, rules: [{claim: groups, value: ops, roles: [register, read]}]}]\n", sso.URL, sso.CA))
	s.serve()
	s.write("jwt", sso.Sign(map[string]any{"sub": "deployer", "groups": []string{"ops"}}))
	t.Setenv("ASSENT_URL", "https://"+s.http)
	t.Setenv("ASSENT_ENDPOINTS_CA", s.file("ca.pem"))
	t.Setenv("ASSENT_TOKEN_FILE", s.file("jwt"))
	s.run("service", "put", "hotel", "--base", sso.URL, "--reason", "opens")
	if words := strings.Join(strings.Fields(s.run("audit")), " "); !strings.HasSuffix(words, "sso#deployer register hotel - opens") {
		t.Error(words)
	}
	for want, claims := range map[string]map[string]any{"PERMISSION_DENIED": {"groups": "guests"}, "UNAUTHENTICATED": {"groups": "ops", "exp": 1}} {
		s.write("jwt", sso.Sign(claims))
		if code, _, text := assent(t, "", "audit"); code == exitOK || !strings.Contains(text, want) {
			t.Errorf("%v: %d, %s", claims, code, text)
		}
	}
}

func TestAuditPrintsABulkActionAsOneEntry(t *testing.T) {
	_, url := startFake(t, response{200, `{"entries":[{"action":"settle","subject":"t3","reason":"fire","count":600,` +
		`"changes":[{"subject":"t3","detail":"as lost"},{"subject":"t2","detail":"as done"},{"subject":"t1","detail":"as lost"}]}]}`})
	if _, out, _ := assent(t, "", "audit", "--url", url); !strings.HasSuffix(strings.Join(strings.Fields(out), " "), "settle 600 changes: - fire t3 as lost t2 as done t1 as lost and 597 more") {
		t.Error(out)
	}
}
