package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"time"
)

// results is the content of the data file. Each figure has its baseline from the same run.
type results struct {
	origin                       // of the latest full run
	Repeated map[string]origin   `json:"repeated,omitempty"` // the benchmarks that have another origin
	Figures  map[string][]figure `json:"figures"`            // by benchmark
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

// resume replaces r with the results in file, if it exists.
func (r *results) resume(file string) error {
	old, err := load(file)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	}
	*r = *old
	return nil
}

// set replaces a benchmark's figures.
func (r *results) set(name string, figures []figure, from origin) {
	r.Figures[name] = figures
	if from == r.origin {
		delete(r.Repeated, name)
		return
	}
	if r.Repeated == nil {
		r.Repeated = map[string]origin{}
	}
	r.Repeated[name] = from
}

// otherOrigins returns the origins of the repeated benchmarks, in the order of the table.
func (r *results) otherOrigins() (origins []origin) {
	for _, b := range benchmarks {
		if o, ok := r.Repeated[b.name]; ok && !slices.Contains(origins, o) {
			origins = append(origins, o)
		}
	}
	return origins
}

// footnote returns the sign for the rows from one of otherOrigins.
func footnote(index int) string { return strings.Repeat("†", index+1) }

// caption says where and when all rows were measured.
func (r *results) caption() string { return r.origin.caption() + r.footnotes() }

// footnotes explains the signs of otherOrigins. Each sentence begins with a space.
func (r *results) footnotes() (text string) {
	for i, o := range r.otherOrigins() {
		text += fmt.Sprintf(" Rows with %s: %s, %s.", footnote(i), o.Date, o.Machine)
	}
	return text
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

// rows returns the rows that have been measured, in the order of the table.
func (r *results) rows() (rows []measuredRow) {
	for _, b := range benchmarks {
		for i, f := range r.Figures[b.name] {
			m := measuredRow{b.rows[i], f}
			if o, ok := r.Repeated[b.name]; ok {
				m.workload += " " + footnote(slices.Index(r.otherOrigins(), o))
			}
			rows = append(rows, m)
		}
	}
	return rows
}

func (o origin) caption() string {
	return fmt.Sprintf("Measured on %s. All processes shared %s.", o.Date, o.Machine)
}
