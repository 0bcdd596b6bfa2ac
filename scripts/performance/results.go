package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"maps"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"
)

// results is the content of the data file. All its figures come from one machine, and from one run unless Updated lists them.
type results struct {
	origin
	Figures map[string][]figure `json:"figures"`           // by benchmark
	Updated map[string]string   `json:"updated,omitempty"` // the date of each benchmark that was measured after the run
	// Changed is written by hand, for each benchmark that was changed or added after its last measurement. The value says
	// how the saved figures were measured, and is empty for a new benchmark. A new measurement removes the entry.
	Changed map[string]string `json:"changed,omitempty"`
}

// origin says where and when something was measured.
type origin struct {
	Machine string `json:"machine"`
	Date    string `json:"date"` // on which the run began, in UTC
}

// newResults returns empty results for this machine and today.
func newResults() (*results, error) {
	info, err := os.ReadFile("/proc/cpuinfo")
	if err != nil {
		return nil, fmt.Errorf("the benchmarks need Linux: %w", err)
	}
	model := runtime.GOARCH
	if m := regexp.MustCompile(`model name\s*: (.+)`).FindSubmatch(info); m != nil {
		model = strings.NewReplacer("(R)", "", "(TM)", "", " Processor", "").Replace(string(m[1]))
	}
	return &results{
		origin: origin{
			Machine: fmt.Sprintf("%d cores (%s)", runtime.NumCPU(), model),
			Date:    time.Now().UTC().Format(time.DateOnly),
		},
		Figures: map[string][]figure{},
	}, nil
}

func load(file string) (*results, error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	r := &results{}
	if err := json.Unmarshal(data, r); err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	for _, b := range benchmarks {
		if figures, ok := r.Figures[b.name]; ok {
			if err := b.check(figures); err != nil {
				return nil, fmt.Errorf("%s: %s: %w", file, b.name, err)
			}
		}
	}
	return r, nil
}

// begin discards the saved run, so that none of its results can outlast a failure in this one. It returns the names to measure.
func (r *results) begin() ([]string, error) {
	if err := os.Remove(overloadDataFile); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return append(r.missing(), overloadName), r.save(dataFile)
}

// resume adopts the saved run, which must have r's origin. It returns the names that remain to be measured.
func (r *results) resume() ([]string, error) {
	saved, err := load(dataFile)
	if err != nil {
		return nil, fmt.Errorf("%w: start a new run with `make performance`", err)
	}
	if saved.origin != r.origin {
		return nil, fmt.Errorf("the saved run is from another day or machine (%s, %s): start a new run with `make performance`",
			saved.Date, saved.Machine)
	}
	maps.Copy(r.Figures, saved.Figures)
	r.Updated, r.Changed = saved.Updated, saved.Changed
	names := r.missing()
	if overload, err := loadOverload(); err != nil || overload.origin != r.origin {
		names = append(names, overloadName)
	}
	return names, nil
}

// update replaces some figures with those of later, which must come from the same machine.
func (r *results) update(later *results) error {
	if later.Machine != r.Machine {
		return fmt.Errorf("the saved run is from another machine (%s): start a new run with `make performance`", r.Machine)
	}
	if r.Updated == nil {
		r.Updated = map[string]string{}
	}
	for name, figures := range later.Figures {
		r.Figures[name] = figures
		delete(r.Changed, name)
		if later.Date != r.Date {
			r.Updated[name] = later.Date
		}
	}
	return nil
}

// missing returns the names of the benchmarks that have no figures.
func (r *results) missing() (names []string) {
	for _, b := range benchmarks {
		if r.Figures[b.name] == nil {
			names = append(names, b.name)
		}
	}
	return names
}

func (r *results) save(file string) error { return saveJSON(file, r) }

func saveJSON(file string, v any) error {
	data, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(file, append(data, '\n'), 0o644)
}

type measuredRow struct {
	row
	figure
}

// rows returns those rows of the given benchmarks that have been measured.
func (r *results) rows(of []benchmark) (rows []measuredRow) {
	for _, b := range of {
		for i, f := range r.Figures[b.name] {
			rows = append(rows, measuredRow{b.rows[i], f})
		}
	}
	return rows
}

func (o origin) caption() string {
	return fmt.Sprintf("Measured on %s. All processes shared %s.", o.Date, o.Machine)
}

// caption also names the workloads that were measured after the run.
func (r *results) caption() string {
	var text strings.Builder
	text.WriteString(r.origin.caption())
	for date, workloads := range workloadsBy(r.Updated) {
		fmt.Fprintf(&text, "\nMeasured again on %s: %s.", date, workloads)
	}
	return text.String()
}

// workloadsBy takes a note for each of some benchmarks. It yields each distinct note in order, with the list of its workloads.
func workloadsBy(notes map[string]string) iter.Seq2[string, string] {
	workloads := map[string][]string{}
	for _, b := range benchmarks {
		if note := notes[b.name]; note != "" {
			workloads[note] = append(workloads[note], strconv.Quote(b.rows[0].workload))
		}
	}
	return func(yield func(string, string) bool) {
		for _, note := range slices.Sorted(maps.Keys(workloads)) {
			if !yield(note, strings.Join(workloads[note], ", ")) {
				return
			}
		}
	}
}
