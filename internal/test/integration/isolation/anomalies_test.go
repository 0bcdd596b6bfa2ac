//go:build integration

package isolation

import (
	"testing"

	"github.com/assent-tx/assent/internal/test/support/pgtest"
)

// Rows with an odd id are in east, and the others in west. A schedule starts with x = 10 and y = 20.
const (
	x, y = 1, 2
	u, v = 3, 4
)

// anomalies has a schedule for each anomaly that the Hermitage suite (https://github.com/ept/hermitage) tests, adapted to
// two databases.
var anomalies = []struct {
	name     string
	schedule []step
	// want has the events of each transaction. "waits" means that the next event had to wait for a key.
	want string
	// needsKeys means that the anomaly occurs with wrong keys. READ COMMITTED alone prevents the others in these schedules.
	needsKeys bool
}{
	{
		name:     "G0, write cycle",
		schedule: []step{write(1, x, 11), write(2, x, 12), write(1, y, 21), commit(1), write(2, y, 22), commit(2)},
		want:     "T1: wrote wrote committed; T2: waits wrote wrote committed",
	},
	{
		name:     "G1a, aborted read",
		schedule: []step{write(1, x, 101), write(1, y, 201), read(2, x), rollback(1), read(2, y), commit(2)},
		want:     "T1: wrote wrote CLIENT_ROLLBACK; T2: waits [10] [20] committed",
	},
	{
		name:     "G1b, intermediate read",
		schedule: []step{write(1, x, 101), write(1, y, 21), read(2, x), write(1, x, 11), commit(1), commit(2)},
		want:     "T1: wrote wrote wrote committed; T2: waits [11] committed",
	},
	{
		// With wrong keys, neither reads the other's write. That is no G1c, but write skew.
		name:      "G1c, circular information flow",
		schedule:  []step{write(1, x, 11), write(2, y, 22), read(1, y), read(2, x), commit(1), commit(2)},
		want:      "T1: wrote waits [20] committed; T2: wrote WOUNDED",
		needsKeys: true,
	},
	{
		name: "OTV, observed transaction vanishes",
		schedule: []step{
			write(1, x, 11), write(1, y, 19), write(2, x, 12), commit(1), read(3, x), write(2, y, 18), read(3, y), commit(2), commit(3),
		},
		want: "T1: wrote wrote committed; T2: waits wrote wrote committed; T3: waits [12] [18] committed",
	},
	{
		name:      "PMP, predicate-many-preceders",
		schedule:  []step{scan(1), write(2, u, 30), commit(2), scan(1), commit(1)},
		want:      "T1: [] [] committed; T2: waits wrote committed",
		needsKeys: true,
	},
	{
		name:      "P4, lost update",
		schedule:  []step{read(1, x), read(2, x), write(1, x, 11), write(1, y, 19), write(2, x, 11), write(2, y, 19), commit(1), commit(2)},
		want:      "T1: [10] waits wrote wrote committed; T2: [10] WOUNDED",
		needsKeys: true,
	},
	{
		name:      "G-single, read skew",
		schedule:  []step{read(1, x), read(2, x), read(2, y), write(2, x, 12), write(2, y, 18), commit(2), read(1, y), commit(1)},
		want:      "T1: [10] [20] committed; T2: [10] [20] waits wrote wrote committed",
		needsKeys: true,
	},
	{
		name:      "G2-item, write skew",
		schedule:  []step{read(1, x), read(1, y), read(2, x), read(2, y), write(1, x, 11), write(2, y, 21), commit(1), commit(2)},
		want:      "T1: [10] [20] waits wrote committed; T2: [10] [20] WOUNDED",
		needsKeys: true,
	},
	{
		name:      "G2, anti-dependency cycle",
		schedule:  []step{scan(1), scan(2), write(1, u, 30), write(2, v, 42), commit(1), commit(2)},
		want:      "T1: [] waits wrote committed; T2: [] WOUNDED",
		needsKeys: true,
	},
}

// TestAnomalies runs each schedule, from G0 to G2, as interactive transactions across two PostgreSQL databases. It checks
// which transaction waits and which aborts, and that some serial order explains the result. As a control, each schedule
// must fail with wrong keys.
func TestAnomalies(t *testing.T) {
	t.Parallel()
	server := pgtest.Start(t)
	one, three := startBench(t, server, 1), startBench(t, server, 3)
	for _, a := range anomalies {
		t.Run(a.name, func(t *testing.T) {
			if h := one.run(t, a.schedule, rightKey); h.String() != a.want || !h.serializable() {
				t.Errorf("got  %s, leaving %v\nwant %s, and a serial order", h, h.rows, a.want)
			}
			// Across shards, a release takes a while to arrive, so the waits and the reason for an abort may differ.
			if h := three.run(t, a.schedule, rightKey); !h.serializable() || len(h.committed()) == 0 {
				t.Errorf("three shards: got %s, leaving %v; want a commit, and a serial order", h, h.rows)
			}
			if h := one.run(t, a.schedule, wrongKey); h.String() == a.want || h.serializable() == a.needsKeys {
				t.Errorf("wrong keys: got %s, leaving %v; want other events, and an anomaly: %t", h, h.rows, a.needsKeys)
			}
		})
	}
}
