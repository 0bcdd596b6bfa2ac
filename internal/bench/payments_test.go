//go:build deep

package bench

import (
	"io"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

func TestPaymentsConfigIsValidated(t *testing.T) {
	for want, change := range map[string]func(*PaymentsConfig){
		`form "xa"`:         func(c *PaymentsConfig) { c.Forms[1] = "xa" },
		`form "statements"`: func(c *PaymentsConfig) { c.Forms[1] = FormStatements },
		"must begin with":   func(c *PaymentsConfig) { c.Forms = c.Forms[1:] },
		"or mysql":          func(c *PaymentsConfig) { c.Agent = "redis" },
		"--dsn twice":       func(c *PaymentsConfig) { c.DSNs = nil },
		"negative":          func(c *PaymentsConfig) { c.Delay = -1 },
		"less than 1":       func(c *PaymentsConfig) { c.Refuse = 1 },
		"at least 0":        func(c *PaymentsConfig) { c.Refuse = math.NaN() },
		"add --hot":         func(c *PaymentsConfig) { c.ReadEvery = time.Second },
		"with each other":   func(c *PaymentsConfig) { c.Forms[1] = FormPlainCommits },
		"needs PostgreSQL":  func(c *PaymentsConfig) { c.Forms = []string{FormChanges} },
		"plain does not": func(c *PaymentsConfig) {
			c.Forms, c.Agent, c.Apart, c.Hot = []string{FormChanges, FormPlainCommits}, "", true, true
		},
		"separate agents": func(c *PaymentsConfig) { c.Delay = 1 },
		"the loop":        func(c *PaymentsConfig) { c.Hot = true },
	} {
		c := PaymentsConfig{Config: Config{Agent: "mysql", Branches: 2, DSNs: []string{"a", "b"}}, Forms: []string{FormStatements, FormLoop}}
		if err := c.Validate(); err != nil {
			t.Fatal(err)
		}
		change(&c)
		if err := c.Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}

func TestDelayedLinkDeliversEverythingBeforeClosing(t *testing.T) {
	want := strings.Repeat("0123456789", 50_000)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Connection", "close")
		_, _ = io.WriteString(w, want)
	}))
	defer server.Close()
	address, stop, err := delayedLink(t.Context(), server.Listener.Addr().String(), 10*time.Millisecond)
	if err != nil {
		t.Fatal(err)
	}
	defer stop()
	response, err := server.Client().Get("http://" + address)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if got, err := io.ReadAll(response.Body); err != nil || string(got) != want {
		t.Errorf("got %d bytes, %v; want the %d that were sent", len(got), err, len(want))
	}
}
