//go:build integration

package findings

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/bubble"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// TestAlertsAgreeWithTheStatus presents each of the cases, which cover every severity of every kind, to a real Prometheus
// as a cluster of its own. The shipped rules run without their delays, and must fire at the severities of the status.
//
// As a control, a second copy of the rules has two planted mistakes, and the comparison must find exactly those.
func TestAlertsAgreeWithTheStatus(t *testing.T) {
	var clusters []*frozenCluster
	for _, c := range cases {
		bubble.Test(t, func(t *testing.T) { clusters = append(clusters, freeze(t, c.name, c.change)) })
	}
	rules := regexp.MustCompile(`(?m)^ *(keep_firing_)?for: \w+\n`).ReplaceAllString(string(testkit.Value(os.ReadFile(rulesFile))(t)), "")
	rules = strings.ReplaceAll(rules, "[2m]", "[15s]")
	control := strings.NewReplacer(
		"Assent", "Control", "assent:finding", "control:finding",
		"severity: critical, finding: local_commits_off", "severity: warning, finding: local_commits_off", // a generated rule
		"< 14 * 86400", "< 4 * 86400", // and a hand-written one
	).Replace(rules)
	planted := []string{
		"a short-lived certificate hides no other: certificate_expires is warning, but its alert is absent",
		"expires: certificate_expires is warning, but its alert is absent",
		"local commits are off at every agent: local_commits_off a is critical, but its alert is warning",
		"local commits are off at every agent: local_commits_off alerts twice",
	}

	address := startPrometheus(t, clusters, rules, control)
	testkit.Poller{Timeout: 2 * time.Minute, Interval: time.Second}.Eventually(t, func() error {
		_, body, err := testkit.Request{URL: "http://" + address + "/api/v1/alerts"}.Do(t.Context())
		if err != nil {
			return err
		}
		var response struct{ Data struct{ Alerts []alert } }
		if err := json.Unmarshal([]byte(body), &response); err != nil {
			return fmt.Errorf("%w: %s", err, body)
		}
		if found := disagreements(clusters, response.Data.Alerts, "Assent"); len(found) > 0 {
			return fmt.Errorf("alerts and status disagree:\n%s", strings.Join(found, "\n"))
		}
		if found := disagreements(clusters, response.Data.Alerts, "Control"); !slices.Equal(found, planted) {
			return fmt.Errorf("the control has\n%s\nwant\n%s", strings.Join(found, "\n"), strings.Join(planted, "\n"))
		}
		return nil
	})
}

// frozenCluster is a case at one moment of virtual time, so that it stays on its side of each threshold.
type frozenCluster struct {
	name     string
	snapshot *Snapshot         // what assent status shows
	exported map[string]string // by running node, the samples of its Collector
}

func freeze(t *testing.T, name string, change func(*world)) *frozenCluster {
	t.Helper()
	w := calm()
	change(w)
	c := &frozenCluster{name, NewCache(w).Get(), map[string]string{}}
	if w.cluster.Removed { // the case is the view of the removed node alone, which is not among the members
		c.exported[w.cluster.Node] = scrapeTwice(t, NewCollector(w))
		return c
	}
	for _, m := range w.cluster.Members {
		if m.State != wire.MemberDown {
			w.cluster.Node = m.Name
			c.exported[m.Name] = scrapeTwice(t, NewCollector(w))
		}
	}
	return c
}

// samples returns what the running nodes export, after the given time of being scraped.
func (c *frozenCluster) samples(elapsed time.Duration) (all []string) {
	for node, exported := range c.exported {
		for line := range strings.Lines(exported + measurements(c.snapshot, node, elapsed)) {
			if !strings.Contains(line, "{") {
				line = strings.Replace(line, " ", "{} ", 1)
			}
			all = append(all, strings.Replace(line, "{", fmt.Sprintf("{cluster=%q,instance=%q,", c.name, node), 1))
		}
	}
	return all
}

// measurements stands in for the collectors that feed the hand-written rules. They need a running node, so
// internal/test/e2e checks that a node has these series.
func measurements(s *Snapshot, node string, elapsed time.Duration) string {
	at := slices.IndexFunc(s.Vitals, func(v wire.Vitals) bool { return v.Name == node })
	if at < 0 {
		return ""
	}
	v, text := &s.Vitals[at], &strings.Builder{}
	put := func(series string, value any) { fmt.Fprintln(text, series, value) }
	flag := func(series string, set bool) { put(series, map[bool]int{true: 1}[set]) }
	unix := func(virtual time.Time) int64 { return time.Now().Add(virtual.Sub(s.At)).Unix() }

	put("assent_shards", len(s.Cluster.Shards))
	flag("assent_shards_without_leader", slices.ContainsFunc(s.Cluster.Shards, leaderless))
	flag("assent_shards_leading", s.leads(v.Member))
	down := 0
	for _, m := range s.Cluster.Members {
		if m.State == wire.MemberDown && !s.Cluster.Removed {
			down++
		} else if m.Name == node {
			flag("assent_unprotected", m.Protection == wire.ProtectionNone)
		}
	}
	put(`assent_members{state="down"}`, down)

	put("assent_disk_min_free_bytes", v.Disk.MinFree)
	if v.DiskLow {
		put("assent_disk_free_bytes", v.Disk.MinFree-1)
	} else {
		put("assent_disk_free_bytes", v.Disk.Free)
	}
	if v.History != nil && v.History.KeysInUse {
		put("assent_idempotency_min_free_bytes", v.History.Keys.MinFree)
	}
	if v.Memory.Budget > 0 {
		put("assent_memory_budget_bytes", v.Memory.Budget)
		put(`assent_memory_used_bytes{kind="outbox"}`, v.Memory.Use.Outbox)
		put(`assent_memory_used_bytes{kind="retained"}`, v.Memory.Use.Retained)
	}

	writes := float64(v.LogWrites) * elapsed.Minutes()
	put(fmt.Sprintf(`assent_append_seconds_bucket{le="%g"}`, v.LogLatency.Seconds()), writes)
	put(`assent_append_seconds_bucket{le="+Inf"}`, writes)
	put("assent_append_seconds_count", writes)
	put("assent_append_seconds_sum", v.LogWriteTime.Seconds()*elapsed.Minutes())
	for why, n := range v.Rejections {
		put(fmt.Sprintf("assent_overload_refusals_total{reason=%q}", why), float64(n)*elapsed.Minutes())
	}

	if !v.Clock.IsZero() {
		put("assent_clock_timestamp_seconds", unix(v.Clock))
	}
	for _, r := range v.Shards {
		if r.IDsExpiredFor > 0 {
			put("assent_current_ids_expired_seconds", r.IDsExpiredFor.Seconds())
		}
	}
	put("process_start_time_seconds", unix(v.Started))
	if v.Backup.IsZero() {
		put("assent_backup_timestamp_seconds", 0)
	} else {
		put("assent_backup_timestamp_seconds", unix(v.Backup))
	}

	for _, c := range v.Certificates {
		put(fmt.Sprintf("assent_certificate_expiry_timestamp_seconds{use=%q}", c.Use), unix(c.Expires)+60) // a sample ages until it is evaluated
		put(fmt.Sprintf("assent_certificate_notice_seconds{use=%q}", c.Use), cmp.Or(c.Notice, expiryWarning).Seconds())
	}
	for _, c := range v.Presented {
		put(fmt.Sprintf("assent_certificate_expiry_timestamp_seconds{use=%q}", c.Use), unix(c.Expires))
	}
	flag("assent_data_directory_gone", v.DirectoryGone)
	flag("assent_file_unusable", len(v.Unusable) > 0)
	flag("assent_file_exposed", len(v.Exposed) > 0)
	return text.String()
}

// startPrometheus returns the address of a Prometheus that scrapes the clusters, and has a file for each text of rules.
func startPrometheus(t *testing.T, clusters []*frozenCluster, rules ...string) string {
	t.Helper()
	began, dir, address := time.Now(), t.TempDir(), porttest.Address(t)
	target := porttest.NewServer(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/plain; version=0.0.4")
		for _, c := range clusters {
			fmt.Fprint(w, strings.Join(c.samples(time.Since(began)), ""))
		}
	}))
	t.Cleanup(target.Close)
	for i, text := range rules {
		testkit.NoError(t, os.WriteFile(filepath.Join(dir, fmt.Sprint(i, ".rules")), []byte(text), 0o600))
	}
	config := filepath.Join(dir, "prometheus.yml")
	testkit.NoError(t, os.WriteFile(config, fmt.Appendf(nil, `
global: {scrape_interval: 2s, evaluation_interval: 2s}
rule_files: ["*.rules"]
scrape_configs: [{job_name: assent, honor_labels: true, static_configs: [{targets: [%q]}]}]
`, target.Listener.Addr()), 0o600))

	log := &testkit.LogBuffer{}
	cmd := exec.CommandContext(t.Context(), "prometheus", "--config.file", config, "--web.listen-address", address, "--storage.tsdb.path", t.TempDir())
	cmd.Stderr = log
	if err := cmd.Start(); err != nil {
		t.Fatalf("%v: 'make deps' installs it", err)
	}
	t.Cleanup(func() {
		if _ = cmd.Wait(); t.Failed() { // the end of the test has killed it
			t.Log(log)
		}
	})
	return address
}

type alert struct {
	Labels struct{ Alertname, Cluster, Finding, Severity, Service, Node, Instance string }
}

// disagreements compares the status of each cluster with those of its alerts whose names have the prefix.
func disagreements(clusters []*frozenCluster, alerts []alert, prefix string) (found []string) {
	severityOf := map[string]Severity{}
	for severity, label := range alertSeverity {
		severityOf[label] = severity
	}
	for _, c := range clusters {
		status, fired := map[series]Severity{}, diagnosis{found: map[series]Severity{}}
		for _, f := range slices.Backward(c.snapshot.Findings) { // the most severe wins
			status[comparedAs(f.Kind, f.Subject)] = f.Severity
		}
		generated := map[series]bool{}
		for _, a := range alerts {
			l, kind := a.Labels, Kind(a.Labels.Finding)
			if l.Cluster != c.name || l.Alertname != strings.Replace(kind.Alert(), "Assent", prefix, 1) {
				continue
			}
			key, severity := comparedAs(kind, cmp.Or(l.Service, l.Node, l.Instance)), severityOf[l.Severity]
			if kinds[kind].delays[severity] != measured {
				if generated[key] {
					found = append(found, fmt.Sprintf("%s: %s alerts twice", c.name, kind))
				}
				generated[key] = true
			}
			// The status names only the cause of a lost node or leader, but their alerts do not rely on it.
			if _, listed := status[key]; listed || c.snapshot.Status() != string(Critical) || kind != NodeDown && kind != NoLeader {
				fired.add(key, severity)
			}
		}
		all := maps.Clone(status)
		maps.Copy(all, fired.found)
		for key := range all {
			if status[key] != fired.found[key] {
				found = append(found, fmt.Sprintf("%s: %s is %s, but its alert is %s", c.name,
					strings.TrimSpace(string(key.kind)+" "+key.service), cmp.Or(status[key], "absent"), cmp.Or(fired.found[key], "absent")))
			}
		}
	}
	slices.Sort(found)
	return found
}

// comparedAs identifies a finding and its alert. It omits the subject unless all rules of the kind name it.
func comparedAs(kind Kind, subject string) series {
	row := kinds[kind]
	someMeasured := slices.Contains(slices.Collect(maps.Values(row.delays)), measured)
	if row.merged || row.scope != ownNode && someMeasured {
		subject = ""
	}
	return series{kind: kind, service: subject}
}
