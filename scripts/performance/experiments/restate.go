package experiments

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/assent-tx/assent/internal/bench"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

// RestateClients lists the numbers of clients with which the comparison runs.
var RestateClients = []int{1, 64, 256}

// Restate compares sagas of two HTTP calls on Assent and on Restate.
type Restate struct {
	Rows []RestateRow `json:"rows"`
}

// RestateRow holds the medians of the rounds with one number of clients.
type RestateRow struct {
	Clients int        `json:"clients"`
	Assent  SagaResult `json:"assent"`
	Restate SagaResult `json:"restate"`
}

// SagaResult is the speed of one system.
type SagaResult struct {
	PerSecond float64 `json:"per_second"`
	P50       float64 `json:"p50_ms"`
}

const (
	payment    = `{"amount":30}`
	sagaSteps  = 2
	assentSaga = `{"wait":"completed","operations":[{"service":"a","action":"step","payload":` + payment + `},` +
		`{"service":"b","action":"step","payload":` + payment + `}]}`
)

// sagaSystem is a server that runs sagas. It is paused while the other one is measured, because Restate works while it is idle.
type sagaSystem struct {
	url, request  string
	pause, resume func()
}

// sagaLoad is the clients, and the service that both systems call.
type sagaLoad struct {
	client *http.Client
	calls  atomic.Int64
}

func (l *sagaLoad) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body) // a call that broke off fails the audit
	l.calls.Add(1)
	w.Header().Set("Content-Type", "application/json")
	_, _ = io.WriteString(w, "{}")
}

// runRestate measures both systems in alternating rounds, each for cfg.Duration with each number of clients.
func runRestate(ctx context.Context, cfg bench.Config, programs string, progress io.Writer) (*Restate, error) {
	dir, err := scratchDir()
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	load := &sagaLoad{client: &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: slices.Max(RestateClients)}}}
	defer load.client.CloseIdleConnections()
	service := httptest.NewServer(load)
	defer service.Close()

	peer := &restateServer{dir: dir}
	defer peer.stop()
	theirs, err := peer.start(ctx, programs, load, service.URL)
	if err != nil {
		return nil, fmt.Errorf("start Restate: %w", err)
	}
	node, err := serveproc.New(cfg.Binary, filepath.Join(dir, "assent"))
	if err != nil {
		return nil, err
	}
	if err := node.Start(ctx); err != nil {
		return nil, err
	}
	defer node.Kill()
	for _, name := range []string{"a", "b"} {
		actions := fmt.Sprintf(`{"actions":{"step":{"do":"%[1]s/do","undo":"%[1]s/undo"}}}`, service.URL)
		if _, err := load.send(ctx, http.MethodPut, node.URL+"/v1/services/"+name, actions); err != nil {
			return nil, err
		}
	}
	ours := sagaSystem{node.URL + "/v1/transactions", assentSaga, node.Pause, node.Resume}
	return load.compare(ctx, cfg, [2]sagaSystem{ours, theirs}, progress)
}

func (l *sagaLoad) compare(ctx context.Context, cfg bench.Config, systems [2]sagaSystem, progress io.Writer) (*Restate, error) {
	report := &Restate{}
	for _, clients := range RestateClients {
		var rates, latencies [2][]float64
		for round := range cfg.Rounds {
			for i, system := range systems {
				systems[1-i].pause()
				system.resume()
				if _, err := l.measure(ctx, system, clients, cfg.Warmup); err != nil {
					return nil, fmt.Errorf("warm-up: %w", err)
				}
				result, err := l.measure(ctx, system, clients, cfg.Duration/time.Duration(cfg.Rounds))
				if err != nil {
					return nil, err
				}
				rates[i], latencies[i] = append(rates[i], result.PerSecond), append(latencies[i], result.P50)
			}
			fmt.Fprintf(progress, "%d clients, round %d of %d\n", clients, round+1, cfg.Rounds)
		}
		median := func(i int) SagaResult { return SagaResult{bench.Median(rates[i]), bench.Median(latencies[i])} }
		report.Rows = append(report.Rows, RestateRow{clients, median(0), median(1)})
	}
	return report, nil
}

// measure runs one round, and checks that the service got each step exactly once.
func (l *sagaLoad) measure(ctx context.Context, system sagaSystem, clients int, span time.Duration) (SagaResult, error) {
	l.calls.Store(0)
	millis, errs := make([][]float64, clients), make([]error, clients)
	start := time.Now()
	var wg sync.WaitGroup
	for i := range clients {
		wg.Go(func() {
			for errs[i] == nil && (millis[i] == nil || time.Since(start) < span) {
				began := time.Now()
				errs[i] = l.runSaga(ctx, system)
				millis[i] = append(millis[i], time.Since(began).Seconds()*1000)
			}
		})
	}
	wg.Wait()
	elapsed, all := time.Since(start), slices.Concat(millis...)
	if err := errors.Join(errs...); err != nil {
		return SagaResult{}, err
	}
	if calls := int(l.calls.Load()); calls != sagaSteps*len(all) {
		return SagaResult{}, fmt.Errorf("%s made %d calls for %d sagas", system.url, calls, len(all))
	}
	return SagaResult{float64(len(all)) / elapsed.Seconds(), bench.Median(all)}, nil
}

func (l *sagaLoad) runSaga(ctx context.Context, system sagaSystem) error {
	response, err := l.send(ctx, http.MethodPost, system.url, system.request)
	if err == nil && !bytes.Contains(response, []byte(`"committed"`)) {
		return fmt.Errorf("a saga did not commit: %s", response)
	}
	return err
}

func (l *sagaLoad) send(ctx context.Context, method, url, body string) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := l.client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	content, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode >= http.StatusMultipleChoices {
		err = fmt.Errorf("%s: status %d: %s", url, response.StatusCode, content)
	}
	return content, err
}

// Print writes the report in human-readable form.
func (r *Restate) Print(w io.Writer) {
	fmt.Fprintf(w, "\nEvery saga made each of its calls exactly once.\n%7s %10s %10s %6s %14s %14s\n",
		"clients", "Assent/s", "Restate/s", "ratio", "Assent p50 ms", "Restate p50 ms")
	for _, row := range r.Rows {
		fmt.Fprintf(w, "%7d %10.0f %10.0f %6.2f %14.2f %14.2f\n", row.Clients, row.Assent.PerSecond, row.Restate.PerSecond,
			row.Assent.PerSecond/row.Restate.PerSecond, row.Assent.P50, row.Restate.P50)
	}
}
