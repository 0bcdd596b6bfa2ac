package findings

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/bubble"
	"github.com/assent-tx/assent/internal/test/support/metrictest"
)

var commentLines = regexp.MustCompile(`(?m)^#.*\n`)

func scrape(t *testing.T, c *Collector) string {
	t.Helper()
	registry := prometheus.NewRegistry()
	registry.MustRegister(c)
	return commentLines.ReplaceAllString(metrictest.Text(t, registry), "")
}

// scrapeTwice returns the samples of the diagnosis that a first scrape starts.
func scrapeTwice(t *testing.T, c *Collector) string {
	t.Helper()
	scrape(t, c)
	c.wg.Wait()
	return scrape(t, c)
}

func sample(severity Severity, kind Kind, service string) string {
	return fmt.Sprintf("assent_finding{kind=%q,node=\"\",service=%q,severity=%q} 1\n", kind, service, severity)
}

const (
	completeSample = "assent_findings_complete 1\n"
	partialSample  = "assent_findings_complete 0\n"
)

// The rules keep the previous findings for as long as every node says that its diagnosis is partial.
func TestPartialSnapshotIsExportedAsPartial(t *testing.T) {
	for name, c := range map[string]struct {
		lose   func(*world)
		reason string
	}{
		"no leader":    {func(w *world) { w.cluster.Shards[0].Leader = "" }, sample(Critical, NoLeader, "")},
		"a list hangs": {func(w *world) { w.hangs = true }, sample(Warning, Incomplete, "")},
		"a node hangs": {func(w *world) { w.vitals[1].Responded = false }, sample(Warning, Incomplete, "")},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				w := calm()
				collector := NewCollector(w)
				defer collector.Close()
				expect := func(when, want string) {
					t.Helper()
					time.Sleep(15 * time.Second)
					if got := scrapeTwice(t, collector); got != want {
						t.Errorf("%s:\n%swant\n%s", when, got, want)
					}
				}
				w.vitals[0].History = &wire.Archive{Failure: "no space left"}
				expect("at first", sample(Warning, HistoryFailed, "")+completeSample)

				w.vitals[0].History = nil
				c.lose(w)
				expect("with a part missing", c.reason+partialSample)

				healed := calm()
				w.cluster, w.vitals, w.hangs = healed.cluster, healed.vitals, false
				expect("once all is well", completeSample)
			})
		})
	}
}

// A node can be isolated for days, and alerts about other things must still resolve.
func TestIsolatedNodeLeavesTheDiagnosisComplete(t *testing.T) {
	w := calm()
	w.vitals[1].Responded, w.vitals[1].Impairment = false, &wire.Impairment{Isolated: true}
	if got := scrapeTwice(t, NewCollector(w)); got != completeSample {
		t.Errorf("got\n%s", got)
	}
}

func TestScrapesShareOneDiagnosisAndNeverWaitForIt(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w, began := calm(), time.Now()
		w.hangs = true
		c := NewCollector(w)
		for range 5 {
			scrape(t, c)
		}
		c.Close()
		scrape(t, c)
		if asked, waited := w.asked.Load(), time.Since(began); asked != 1 || waited != 0 {
			t.Errorf("%d diagnoses in %v of virtual time, want one and no wait", asked, waited)
		}
	})
}

func TestOnlyEverySecondScrapeDiagnoses(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := calm()
		c := NewCollector(w)
		defer c.Close()
		for range 10 {
			scrape(t, c)
			time.Sleep(15 * time.Second)
		}
		if asked := w.asked.Load(); asked != 10/scrapesPerDiagnosis {
			t.Errorf("%d diagnoses for 10 scrapes", asked)
		}
	})
}

func TestOldDiagnosisIsNotExported(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := calm()
		w.silent(time.Hour)
		c := NewCollector(w)
		defer c.Close()
		scrapeTwice(t, c)
		time.Sleep(maxDiagnosisAge + 1)
		if got := scrape(t, c); got != partialSample {
			t.Errorf("got\n%s", got)
		}
	})
}

// withServices replaces the services of a world.
type withServices struct {
	*world
	services []wire.Service
}

func (w withServices) Services(context.Context) ([]wire.Service, error) { return w.services, nil }

func TestExportedServicesAreBoundedForEachKind(t *testing.T) {
	w := withServices{calm(), make([]wire.Service, maxExportedServices+500)}
	for i := range w.services {
		w.services[i].Name = fmt.Sprintf("s%04d", i)
		w.services[i].Health = wire.ServiceHealth{Failures: minFailures, FailingSince: ago(time.Hour)}
	}
	last := &w.services[len(w.services)-1]
	last.Health.InDoubt, last.Health.OutboxPercent = 1, 90
	got := scrapeTwice(t, NewCollector(w))
	if n := strings.Count(got, `kind="service_silent"`); n != maxExportedServices+1 {
		t.Errorf("%d series, want %d and one for the others", n, maxExportedServices)
	}
	for _, want := range []string{
		sample(Critical, ServiceSilent, last.Name), sample(Warning, OutboxFilling, last.Name),
		sample(Notice, ServiceSilent, "s0000"), sample(Notice, ServiceSilent, otherServices),
	} {
		if !strings.Contains(got, want) {
			t.Errorf("missing: %s", want)
		}
	}
}
