package remote

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"

	"github.com/assent-tx/assent/internal/node/rm"
)

const benchCallers = 64

func benchHandler(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	fmt.Fprint(w, `{"vote":"yes"}`)
}

func benchServer(b *testing.B) *httptest.Server { return serve(b, benchHandler) }

// BenchmarkCall measures this transport with 64 calls in flight. The client and server share a
// process.
func BenchmarkCall(b *testing.B) { benchmarkCalls(b, at(benchServer(b).URL)) }

// BenchmarkBatchedCall is BenchmarkCall with a batch URL.
func BenchmarkBatchedCall(b *testing.B) {
	s := serve(b, withBatches(benchHandler))
	e := at(s.URL)
	e.BatchURL = s.URL + "/batch"
	benchmarkCalls(b, e)
}

func benchmarkCalls(b *testing.B, e rm.Endpoint) {
	cl := newClient(b, Config{})
	e.MaxInFlight = 2 * benchCallers
	b.ReportAllocs()
	b.ResetTimer()
	var wg sync.WaitGroup
	for i := range benchCallers {
		wg.Go(func() {
			answered := make(chan rm.Result, 1)
			done := func(r rm.Result) { answered <- r }
			for n := i; n < b.N; n += benchCallers {
				cl.Call(call(rm.Prepare), e, done)
				if r := <-answered; r.Kind != rm.Yes {
					b.Errorf("%+v", r)
				}
			}
		})
	}
	wg.Wait()
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "calls/s")
}

// BenchmarkBareLoop is the baseline: a net/http client sends prebuilt requests to the same
// server, with no limits or queue.
func BenchmarkBareLoop(b *testing.B) {
	s := benchServer(b)
	transport := &http.Transport{MaxIdleConnsPerHost: benchCallers}
	defer transport.CloseIdleConnections()
	client := &http.Client{Transport: transport}
	body := encode(call(rm.Prepare))
	b.ReportAllocs()
	b.ResetTimer()
	var wg sync.WaitGroup
	for i := range benchCallers {
		wg.Go(func() {
			for n := i; n < b.N; n += benchCallers {
				resp, err := client.Post(s.URL+"/prepare", "application/json", bytes.NewReader(body))
				if err != nil {
					b.Error(err)
					continue
				}
				var a struct{ Vote string }
				if err := json.NewDecoder(resp.Body).Decode(&a); err != nil || a.Vote != "yes" {
					b.Error(a, err)
				}
				_, _ = io.Copy(io.Discard, resp.Body)
				resp.Body.Close()
			}
		})
	}
	wg.Wait()
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "calls/s")
}

func BenchmarkEncode(b *testing.B) {
	for _, phase := range []rm.Phase{rm.Prepare, rm.Commit} {
		b.Run(phase.String(), func(b *testing.B) {
			c := call(phase)
			c.Forgotten = c.Txn
			b.ReportAllocs()
			for b.Loop() {
				_ = encode(c)
			}
		})
	}
}

func BenchmarkDecode(b *testing.B) {
	for _, c := range []struct {
		name  string
		phase rm.Phase
		body  string
	}{
		{"vote", rm.Prepare, `{"vote":"yes"}`},
		{"results", rm.Prepare, `{"vote":"yes","results":[{"balance":10}]}`},
		{"outcome", rm.Commit, `{"outcome":"committed"}`},
	} {
		b.Run(c.name, func(b *testing.B) {
			read, body := Reading{Phase: c.phase}, []byte(c.body)
			b.ReportAllocs()
			for b.Loop() {
				_ = read.Read(http.StatusOK, body)
			}
		})
	}
}

func BenchmarkParseBatchLine(b *testing.B) {
	line := []byte(`{"id":17,"status":200,"body":{"vote":"yes"}}`)
	b.ReportAllocs()
	for b.Loop() {
		if _, err := ParseBatchLine(line); err != nil {
			b.Fatal(err)
		}
	}
}
