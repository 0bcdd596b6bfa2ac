package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"regexp"
	"runtime"
	"strings"
	"time"
)

// results is the content of the data file. All figures come from one machine and one day.
type results struct {
	origin
	Figures map[string][]figure `json:"figures"` // by benchmark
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

// resume adds the figures in file, if it exists. They must be from the same machine and day.
func (r *results) resume(file string) error {
	old, err := load(file)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case old.Machine != r.Machine || old.Date != r.Date:
		return fmt.Errorf("%s was measured on %s with %s, and must not mix days or machines: run all benchmarks, or delete it", file, old.Date, old.Machine)
	}
	maps.Copy(r.Figures, old.Figures)
	return nil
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
			rows = append(rows, measuredRow{b.rows[i], f})
		}
	}
	return rows
}

func (o origin) caption() string {
	return fmt.Sprintf("Measured on %s. All processes shared %s.", o.Date, o.Machine)
}
