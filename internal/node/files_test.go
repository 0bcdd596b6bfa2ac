package node

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/node/server"
)

// At any common file limit, every component gets a budget, and the total stays within the
// limit.
func TestFileBudgetFitsLimit(t *testing.T) {
	for _, limit := range []int{256, 512, 1024, 4096, 65_536, 1_048_576} {
		for _, standalone := range []bool{true, false} {
			f := budgetFiles(limit, standalone)
			calls := limit / 4
			if sum := ownFiles + f.tables + f.history + f.peers + f.clients + calls; sum > limit+minClients || f.clients < minClients || f.tables < minTables || standalone != (f.peers == 0) {
				t.Errorf("%d files: %+v, %d in all", limit, f, sum)
			}
		}
	}
}

func TestFileLimitBoundsClientConnections(t *testing.T) {
	for standalone, want := range map[bool]int{true: 2692, false: 1668} {
		f := budgetFiles(4096, standalone)
		if got := f.limited(server.Limits{}, slog.New(slog.DiscardHandler)).MaxConnections; got != want {
			t.Errorf("standalone %t: %d connections, want %d", standalone, got, want)
		}
	}
}

func TestFileLimitIsLoggedOnlyIfItLowersTheConnections(t *testing.T) {
	f := budgetFiles(4096, true)
	for requests, want := range map[int]int{1000: 2000, 3000: 2692} {
		var log strings.Builder
		configured := server.Limits{MaxRequestsInFlight: requests, MaxConnections: 2 * requests}
		got := f.limited(configured, slog.New(slog.NewTextHandler(&log, nil))).MaxConnections
		if logged := strings.Contains(log.String(), FilesHint); got != want || logged != (want < requests) {
			t.Errorf("%d requests: %d connections, want %d; log: %q", requests, got, want, log.String())
		}
	}
}
