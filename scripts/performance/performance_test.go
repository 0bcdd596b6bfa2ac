package main

import (
	"encoding/xml"
	"errors"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/bench"
)

func sample() *results {
	return &results{origin: origin{"2 cores (A & B)", "2026-01-02"}, Figures: map[string][]figure{
		"nats":        {{1234, 12345}, {6.04, 50}},
		"hot-account": {{999.7, 99.7}},
	}}
}

func TestMeasureSavesEachResultAndContinuesAfterFailures(t *testing.T) {
	selected, err := selectBenchmarks([]string{"postgres", "mariadb", "redis", "sagas"})
	if err != nil {
		t.Fatal(err)
	}
	r := &results{Figures: map[string][]figure{}}
	var saved []int
	err = measure(selected, r, r.origin, func(b benchmark) (string, error) {
		const report = "goos: linux\n{\n" + `"txn_per_second":1,"floor_txn_per_second":2,"ratio_to_floor":0.5}` + "\nPASS\n"
		switch b.name {
		case "mariadb":
			return report, errors.New("audit failed")
		case "redis":
			return "{\n}", nil
		}
		return report, nil
	}, func() error { saved = append(saved, len(r.Figures)); return nil }, io.Discard)
	if err == nil || !strings.Contains(err.Error(), "ARGS=mariadb") || !strings.Contains(err.Error(), "ARGS=redis") {
		t.Errorf("error = %v, want both failures", err)
	}
	if want := []int{1, 2}; !slices.Equal(saved, want) {
		t.Errorf("results at each save = %v, want %v", saved, want)
	}
}

func TestRowsFromAnotherDayOrMachineAreMarked(t *testing.T) {
	old, file := sample(), filepath.Join(t.TempDir(), "data.json")
	old.set("sagas", []figure{{1, 2}}, origin{old.Machine, "2026-01-03"})
	if err := old.save(file); err != nil {
		t.Fatal(err)
	}
	r := &results{}
	if err := r.resume(file); err != nil {
		t.Fatal(err)
	}
	r.set("tls", []figure{{1, 2}}, origin{"4 cores", old.Date})
	r.set("redis", []figure{{1, 2}}, old.origin)
	for _, want := range []string{
		"Measured on 2026-01-02.", "Rows with †: 2026-01-03, 2 cores (A & B).", "Rows with ††: 2026-01-02, 4 cores.",
		"| NATS |", "| Redis, 256 clients |", "| Sagas † |", "signed calls †† |",
	} {
		if !strings.Contains(table(r), want) {
			t.Errorf("the table lacks %q:\n%s", want, table(r))
		}
	}
}

func TestOrdersAreComparedWithTheirBaselines(t *testing.T) {
	r := &bench.OrdersReport{Forms: []bench.OrderResult{{PerSecond: 4, P50: 3}, {PerSecond: 3, P50: 6}, {PerSecond: 10, P50: 2}}}
	if got, want := orders(r), []figure{{4, 10}, {3, 10}}; !slices.Equal(got, want) {
		t.Errorf("rates = %v, want %v", got, want)
	}
	r.Forms[0].DatabaseCPU, r.Forms[2].DatabaseCPU = 2000, 1000
	if got, want := reservingFirst(r), []figure{{4, 10}, {4, 3}, {2, 1}}; !slices.Equal(got, want) {
		t.Errorf("reserving first = %v, want %v", got, want)
	}
	r.Forms[0].Statements, r.Forms[2].Statements = 50, 5
	if got, want := ownBranches(r), []figure{{4, 10}, {4, 3}, {2, 1}, {50, 5}}; !slices.Equal(got, want) {
		t.Errorf("own branches = %v, want %v", got, want)
	}
	if got, want := orderLatency(r), []figure{{6, 2}, {3, 6}}; !slices.Equal(got, want) {
		t.Errorf("latencies = %v, want %v", got, want)
	}
}

func TestTextOutputIsParsed(t *testing.T) {
	for _, tc := range []struct {
		parse  func(string) ([]figure, error)
		output string
		want   []figure
	}{
		{failover, "after the kill: p50 1.2s, p90 2s\n", nil},
		{failover, "after the kill: p50 1.2s, p90 2s\nbefore the kill: p50 12ms, p90 1s\n", []figure{{1200, 12}}},
	} {
		if got, err := tc.parse(tc.output); !slices.Equal(got, tc.want) || (err != nil) != (tc.want == nil) {
			t.Errorf("%q: got %v, %v, want %v", tc.output, got, err, tc.want)
		}
	}
}

func TestTableReplacesTextBetweenMarkers(t *testing.T) {
	want := "above\n" + beginMarker + `
Measured on 2026-01-02. All processes shared 2 cores (A & B).

| workload | result | baseline | ratio |
|---|--:|---|--:|
| PostgreSQL reservations, hot account, 256 clients | 1,000/s | prepared transactions: 100/s | 10 |
| NATS | 1,230/s | outbox table: 12,300/s | 0.10 |
| NATS delay | 6.0 ms | outbox table: 50 ms | 0.12 |

Not measured yet: ` + strings.Join(sample().missing(), ", ") + `.

` + endMarker + "below\n"
	if got, err := withTable("above\n"+beginMarker+"old\n"+endMarker+"below\n", sample()); got != want {
		t.Errorf("got %v:\n%s\nwant:\n%s", err, got, want)
	}
	if _, err := withTable(endMarker, sample()); err == nil {
		t.Error("a page without the first marker was accepted")
	}
}

func TestChartDrawsAndDescribesThroughput(t *testing.T) {
	type rect struct {
		Class string `xml:"class,attr"`
		X     int    `xml:"x,attr"`
		Width int    `xml:"width,attr"`
	}
	var svg struct {
		Desc  string `xml:"desc"`
		Rects []rect `xml:"rect"`
	}
	if err := xml.Unmarshal([]byte(chart(sample())), &svg); err != nil {
		t.Fatal(err)
	}
	const half = (plotRight - plotLeft) / 2
	bars := slices.DeleteFunc(svg.Rects, func(r rect) bool { return r.Class != "bar" })
	if want := []rect{{"bar", plotLeft + half, half}, {"bar", plotLeft, half}}; !slices.Equal(bars, want) {
		t.Errorf("bars = %v, want %v", bars, want)
	}
	if want := "NATS: 0.10 times"; !strings.Contains(svg.Desc, want) {
		t.Errorf("description = %q, want it to contain %q", svg.Desc, want)
	}
}
