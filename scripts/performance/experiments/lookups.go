package experiments

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/assent-tx/assent/internal/bench"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

// Lookups compares lookups by label in a small and in a large archive.
type Lookups struct {
	Goals []Goal  `json:"goals"`
	Small Archive `json:"small_archive"`
	Large Archive `json:"large_archive"`
}

const (
	// smallArchiveShare is the size of the large archive divided by that of the small one.
	smallArchiveShare = 100
	lookups           = 2000
)

// runLookups measures how lookups in an archive of the given number of records compare with those in one of a hundredth of that.
func runLookups(ctx context.Context, binary string, records int, progress io.Writer) (*Lookups, error) {
	if records < smallArchiveShare {
		return nil, fmt.Errorf("the archive needs at least %d records", smallArchiveShare)
	}
	dir, err := scratchDir()
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	l := &Lookups{Small: Archive{Records: records / smallArchiveShare}, Large: Archive{Records: records}}
	emptyMiB, err := l.measure(ctx, binary, dir, progress)
	if err != nil {
		return nil, err
	}
	l.Goals = []Goal{
		{
			Name: "lookup, 100 x the records", Got: l.Large.LookupP50 / l.Small.LookupP50, Limit: 3,
			From: fmt.Sprintf("%.2f ms among %d, %.2f ms among %d", l.Large.LookupP50, l.Large.Records, l.Small.LookupP50, l.Small.Records),
		},
		{
			Name: "more memory when large, MiB", Got: l.Large.RSS - emptyMiB, Limit: 64,
			From: fmt.Sprintf("%.0f MiB after the lookups, %.0f with an empty archive", l.Large.RSS, emptyMiB),
		},
	}
	return l, nil
}

// measure looks up random labels through the API, at the two archives in turn. It returns the memory of a
// node with an empty archive that has served as many lookups.
func (l *Lookups) measure(ctx context.Context, binary, dir string, progress io.Writer) (emptyMiB float64, err error) {
	archives := []*Archive{&l.Small, &l.Large, {}}
	nodes := make([]*serveproc.Process, len(archives))
	for i, a := range archives {
		if nodes[i], err = serveproc.New(binary, filepath.Join(dir, "archive-"+strconv.Itoa(i)), "--history-bytes", "1TiB"); err != nil {
			return 0, err
		}
		defer nodes[i].Kill()
		if err := startWithArchive(ctx, nodes[i], a, progress); err != nil {
			return 0, err
		}
	}
	client := &http.Client{Transport: &http.Transport{DisableCompression: true}, Timeout: time.Minute} // keeps its connections open
	defer client.CloseIdleConnections()
	latencies := make([][]float64, len(archives)) // in milliseconds
	for range lookups {
		for i, a := range archives {
			number := strconv.Itoa(1 + rand.N(max(a.Records, 1)))
			began := time.Now()
			body, err := get(ctx, client, nodes[i].URL+"/v1/transactions?label=order:"+number)
			latencies[i] = append(latencies[i], float64(time.Since(began).Microseconds())/1000)
			if err != nil || bytes.Count(body, []byte(`"order":"`+number+`"`)) != min(a.Records, 1) {
				return 0, errors.Join(err, fmt.Errorf("look up order %s: %s", number, body))
			}
		}
	}
	for i, a := range archives {
		slices.Sort(latencies[i])
		a.LookupP50, a.LookupP99 = latencies[i][lookups/2], latencies[i][lookups*99/100]
		if a.RSS, err = bench.PeakMiB(nodes[i].Pid()); err != nil {
			return 0, err
		}
	}
	return archives[2].RSS, nil
}

func get(ctx context.Context, client *http.Client, url string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("status %d", resp.StatusCode)
	}
	return io.ReadAll(resp.Body)
}

// Print writes the report in human-readable form.
func (l *Lookups) Print(w io.Writer) {
	fmt.Fprintln(w)
	printGoals(w, l.Goals)
	fmt.Fprintf(w, "%.0f bytes on disk for a record with two branches, two keys and a label\n", l.Large.BytesPerRecord)
}
