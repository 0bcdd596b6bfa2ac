package findings

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

const (
	// maxExportedServices bounds the series of each kind. The remaining services share the label otherServices.
	maxExportedServices = 1000
	otherServices       = "(other)"

	// scrapesPerDiagnosis keeps the cost of a scrape low. In a cluster, a diagnosis costs nearly as much as all other metrics.
	scrapesPerDiagnosis = 2

	// diagnosisTimeout is generous, because no caller waits, and a busy cluster needs its alerts most.
	diagnosisTimeout = 10 * time.Second

	// maxDiagnosisAge is how long Prometheus itself trusts a sample. An older diagnosis is not exported.
	maxDiagnosisAge = 5 * time.Minute
)

var (
	descFinding = prometheus.NewDesc("assent_finding",
		"1 for each finding of assent status. Every node reports the findings of the cluster, "+
			"but only a node itself reports those about its disk, memory, files, history and connections.",
		[]string{"kind", "severity", "service", "node"}, nil)
	descComplete = prometheus.NewDesc("assent_findings_complete",
		"1 if this node could read the whole cluster for assent_finding. Otherwise 0, and findings may be missing.",
		nil, nil)
)

// Collector exports the findings, from which the alert rules are derived.
//
// A diagnosis calls every node, and a scrape must not wait for one that hangs. So a scrape reports the previous
// diagnosis, and at most starts the next one in the background. A node that is not scraped does no work.
//
// Each scraped node reads every shard for itself, so a leader's work grows with the number of scraped nodes. Sharing
// one reading would need a cache that lasts a whole scrape interval, because the nodes are scraped at different times.
// Every alert would then be that much later.
type Collector struct {
	source Source
	ctx    context.Context //nolint:containedctx // ends a diagnosis at Close
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu      sync.Mutex
	running bool
	skip    int // scrapes that must pass before one starts a diagnosis
	latest  diagnosis
}

// diagnosis is what a Collector keeps of a snapshot. It is not modified once it is built.
type diagnosis struct {
	at       time.Time
	complete bool
	found    map[series]Severity
}

// series holds the labels that identify a finding.
type series struct {
	kind          Kind
	service, node string
}

// NewCollector returns a Collector. It calls source without a caller identity, so source must not require
// authentication.
func NewCollector(source Source) *Collector {
	ctx, cancel := context.WithCancel(context.Background())
	return &Collector{source: source, ctx: ctx, cancel: cancel}
}

// Close stops the diagnosis in progress, and waits for it. Later scrapes start no other.
func (c *Collector) Close() {
	c.mu.Lock()
	c.cancel()
	c.mu.Unlock()
	c.wg.Wait()
}

// Describe implements prometheus.Collector.
func (*Collector) Describe(ch chan<- *prometheus.Desc) {
	ch <- descFinding
	ch <- descComplete
}

// Collect implements prometheus.Collector.
func (c *Collector) Collect(ch chan<- prometheus.Metric) {
	d, complete := c.current(), 0.0
	if d.complete {
		complete = 1
	}
	ch <- prometheus.MustNewConstMetric(descComplete, prometheus.GaugeValue, complete)
	for s, severity := range d.found {
		ch <- prometheus.MustNewConstMetric(descFinding, prometheus.GaugeValue, 1, string(s.kind), string(severity), s.service, s.node)
	}
}

// current returns the latest diagnosis, and starts the next one if that is due.
func (c *Collector) current() diagnosis {
	c.mu.Lock()
	defer c.mu.Unlock()
	age := time.Since(c.latest.at)
	if age > maxDiagnosisAge {
		c.latest, c.skip = diagnosis{}, 0
	}
	if c.skip > 0 {
		c.skip--
	} else if age >= snapshotTTL && !c.running && c.ctx.Err() == nil {
		c.running, c.skip = true, scrapesPerDiagnosis-1
		c.wg.Go(c.refresh)
	}
	return c.latest
}

func (c *Collector) refresh() {
	ctx, cancel := context.WithTimeout(c.ctx, diagnosisTimeout)
	defer cancel()
	next := diagnose(takeSnapshot(ctx, c.source))
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() == nil {
		c.latest = next
	}
	c.running = false
}

// diagnose turns a snapshot into series. It remembers nothing: the alert rules bridge elections and restarts, because
// only Prometheus outlives both.
func diagnose(s *Snapshot) diagnosis {
	d := diagnosis{at: s.At, complete: s.complete(), found: map[series]Severity{}}
	for _, f := range s.All {
		if labels, exported := s.seriesOf(f); exported {
			d.add(labels, f.Severity)
		}
	}
	d.limitServices()
	return d
}

// add keeps the highest severity of a series.
func (d *diagnosis) add(labels series, severity Severity) {
	if other, known := d.found[labels]; !known || severityRank[severity] > severityRank[other] {
		d.found[labels] = severity
	}
}

// limitServices merges the least severe findings of a kind that too many services have. Ties go by name, so that the
// same services keep their series from one scrape to the next.
func (d *diagnosis) limitServices() {
	if len(d.found) <= maxExportedServices {
		return
	}
	ranked := slices.SortedFunc(maps.Keys(d.found), func(a, b series) int {
		return cmp.Or(severityRank[d.found[b]]-severityRank[d.found[a]], cmp.Compare(a.service, b.service))
	})
	named := map[Kind]int{}
	for _, labels := range ranked {
		if labels.service == "" || labels.service == otherServices {
			continue
		}
		if named[labels.kind]++; named[labels.kind] > maxExportedServices {
			d.add(series{kind: labels.kind, service: otherServices}, d.found[labels])
			delete(d.found, labels)
		}
	}
}

// seriesOf returns the labels of a finding. exported is false for a finding that another node reports about itself.
func (s *Snapshot) seriesOf(f Brief) (labels series, exported bool) {
	labels = series{kind: f.Kind}
	node, _, _ := strings.Cut(f.Subject, "@") // see nodeArgument
	scope := kinds[f.Kind].scope
	if scope == anyHolder && slices.ContainsFunc(s.Cluster.Members, func(m wire.Member) bool { return m.Name == node }) {
		scope = ownNode
	}
	switch scope {
	case theCluster:
	case aService:
		labels.service = f.Subject
	case aNode:
		labels.node = node
	case ownNode:
		return labels, node == s.Cluster.Node
	case anyHolder:
		if !strings.HasPrefix(f.Subject, wire.ClientCertificate+" ") {
			labels.service = strings.TrimPrefix(f.Subject, wire.ServiceCertificate+" ")
		}
	}
	return labels, true
}
