package server

import (
	"context"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// wideOutage has 5,000 failing services, which it only reports as summaries.
type wideOutage struct{ fake }

func (*wideOutage) Cluster(context.Context) (wire.Cluster, error) { return wire.Cluster{}, nil }

func (*wideOutage) ServiceSummaries(context.Context) ([]wire.Service, error) {
	list := make([]wire.Service, 5000)
	since := time.Now().Add(-time.Hour)
	for i := range list {
		list[i].Name, list[i].State = "s"+strconv.Itoa(i), "active"
		list[i].Health = wire.ServiceHealth{InDoubt: 1, InDoubtSince: since}
	}
	return list, nil
}

func TestConsoleCoversThousandsOfServicesFromTheirSummaries(t *testing.T) {
	s := newServer(t, &wideOutage{}, Limits{})
	for path, want := range map[string]string{
		"/console/":                    "more findings are not listed",
		"/console/services":            "5,000",
		"/console/services?name=s4999": "Lagging",
	} {
		if page := browse(s, path, "text/html"); !strings.Contains(page.Body.String(), want) {
			t.Errorf("%s (status %d) does not show %q", path, page.Code, want)
		}
	}
}
