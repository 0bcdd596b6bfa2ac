//go:build integration

package main

import (
	"encoding/xml"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/bench"
)

func sample() *results {
	return &results{origin: origin{"2 cores (A & B)", "2026-01-02"}, Figures: map[string][]figure{
		"kafka":       {{1234, 12345}, {6.04, 50}},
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
	err = measure(selected, r, func(b benchmark) (string, error) {
		const report = "goos: linux\n{\n" + `"txn_per_second":1,"floor_txn_per_second":2,"ratio_to_floor":0.5}` + "\nPASS\n"
		switch b.name {
		case "mariadb":
			return report, errors.New("audit failed")
		case "redis":
			return "{\n}", nil
		}
		return report, nil
	}, func() error { saved = append(saved, len(r.Figures)); return nil }, io.Discard)
	if err == nil || !strings.Contains(err.Error(), "mariadb: audit") || !strings.Contains(err.Error(), "redis: got") {
		t.Errorf("error = %v, want both failures", err)
	}
	if want := []int{1, 2}; !slices.Equal(saved, want) {
		t.Errorf("results at each save = %v, want %v", saved, want)
	}
}

// saveSample makes the sample, with an overload chart, the saved run of a temporary repository.
func saveSample(t *testing.T) *results {
	t.Helper()
	t.Chdir(t.TempDir())
	r := sample()
	if err := errors.Join(
		os.MkdirAll(filepath.Dir(dataFile), 0o755), r.save(dataFile), saveJSON(overloadDataFile, overloadResults{origin: r.origin}),
	); err != nil {
		t.Fatal(err)
	}
	return r
}

func TestRunResumesOnlyOnItsDayAndMachine(t *testing.T) {
	saved := saveSample(t)
	for _, other := range []origin{{saved.Machine, "2026-01-03"}, {"4 cores", saved.Date}} {
		r := &results{origin: other, Figures: map[string][]figure{}}
		if _, err := r.resume(); err == nil {
			t.Errorf("%v resumed a run from %v", other, saved.origin)
		}
	}
	r := &results{origin: saved.origin, Figures: map[string][]figure{}}
	if names, err := r.resume(); err != nil || !slices.Equal(names, saved.missing()) || table(r) != table(saved) {
		t.Errorf("resume = %v, %v, with the results:\n%s", names, err, table(r))
	}
}

func TestNewRunInheritsNothingFromTheSameDay(t *testing.T) {
	r := &results{origin: saveSample(t).origin, Figures: map[string][]figure{}}
	all, err := r.begin()
	if err != nil || len(all) != len(benchmarks)+1 {
		t.Fatalf("begin = %v, %v, want every benchmark and the overload chart", all, err)
	}
	if names, err := r.resume(); err != nil || !slices.Equal(names, all) {
		t.Errorf("resume = %v, %v, want %v", names, err, all)
	}
}

func TestUpdateKeepsOtherFiguresAndNamesItsDate(t *testing.T) {
	r := sample()
	later := &results{origin: origin{"4 cores", "2026-02-03"}, Figures: map[string][]figure{"tpcc": {{100, 800}, {9, 1}}}}
	if err := r.update(later); err == nil || r.Figures["tpcc"] != nil {
		t.Error("figures from another machine were accepted")
	}
	later.Machine = r.Machine
	if err := r.update(later); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"Measured on 2026-01-02", `on 2026-02-03: "PostgreSQL, like TPC-C`, "| 100/s | floor: 800/s |", "| 1,230/s |"} {
		if !strings.Contains(table(r), want) {
			t.Errorf("the table lacks %q:\n%s", want, table(r))
		}
	}
}

func TestChangedBenchmarkIsNamedUntilItIsMeasured(t *testing.T) {
	r := sample()
	r.Changed = map[string]string{"kafka": "with separate agents", "tpcc": ""}
	const want = `Measured with separate agents, unlike in [the method](#method): "A write and a Kafka event".`
	if got := strings.TrimSpace(changeNotes(r)); got != want {
		t.Errorf("notes = %q, want %q", got, want)
	}
	if err := r.update(sample()); err != nil || changeNotes(r) != "" {
		t.Errorf("after an update: %v, with the notes %q", err, changeNotes(r))
	}
}

func TestOrdersAreComparedWithTheirBaselines(t *testing.T) {
	got := orders([]comparison{
		{"own", "bare", row{metric: rate}},
		{"own", "plain", row{metric: latency}},
		{"own", "plain", row{metric: cpuTime}},
		{"own", "plain", row{metric: statements}},
	})(&bench.OrdersReport{Forms: []bench.OrderResult{
		{Form: "own", PerSecond: 4, P50: 6, DatabaseCPU: 2000, Statements: 50},
		{Form: "bare", PerSecond: 7},
		{Form: "plain", PerSecond: 10, P50: 3, DatabaseCPU: 1000, Statements: 5},
	}})
	if want := []figure{{4, 7}, {6, 3}, {2, 1}, {50, 5}}; !slices.Equal(got, want) {
		t.Errorf("figures = %v, want %v", got, want)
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

### Payments and events through agents

| workload | clients wait for | metric | Assent | baseline | ratio |
|---|---|---|--:|---|--:|
| PostgreSQL reservations, hot account, 256 clients | completion | rate | 1,000/s | prepared transactions: 100/s | 10 |
| A write and a Kafka event | decision | rate | 1,230/s | outbox table: 12,300/s | 0.10 |
|  |  | delay | 6.0 ms | outbox table: 50 ms | 0.12 |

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
	if want := "Kafka event: 0.10 times"; !strings.Contains(svg.Desc, want) {
		t.Errorf("description = %q, want it to contain %q", svg.Desc, want)
	}
}
