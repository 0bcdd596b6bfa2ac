package server

import (
	"log/slog"
	"strings"
	"testing"
)

func TestUndescribedActionsAreLoggedOnce(t *testing.T) {
	for _, c := range []struct {
		service, action string // further members of each
		warnings        int
	}{
		{warnings: 1},
		{action: `,"refused":[402]`, warnings: 1},
		{service: `,"identity":"data-1"`},
		{action: `,"any_body":true`},
		{action: `,"done_bodies":[{"code":0}]`},
		{action: `,"refused_bodies":[{"code":51}]`},
	} {
		var log strings.Builder
		s := newServer(t, &fake{}, Limits{})
		s.log = slog.New(slog.NewTextHandler(&log, nil))
		body := `{"actions":{"charge":{"do":"http://cards/charge","undo":"http://cards/refund"` + c.action + `}}` + c.service + `}`
		for range 2 {
			if w := send(t, s, "PUT", "/v1/services/cards", body); w.Code != 200 {
				t.Fatalf("%s: status %d: %s", body, w.Code, w.Body)
			}
		}
		if got := strings.Count(log.String(), "service=cards actions=[charge]"); got != c.warnings {
			t.Errorf("%s: %d warnings, want %d", body, got, c.warnings)
		}
	}
}
