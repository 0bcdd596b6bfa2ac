//go:build integration

package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

// TestMonitoringAlertFiresAndResolves runs the files of deploy/monitoring against a secured cluster, with different
// addresses and shorter intervals. The webhook must be notified when a participant is killed,
// and again when it recovers.
func TestMonitoringAlertFiresAndResolves(t *testing.T) {
	c := clusterOf(t, serveproc.NewPlainCluster, 2, "--request-timeout", "3s")
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	c.protect(ctx, "submit")
	c.newToken(ctx, "prometheus", "read")
	c.newToken(ctx, "backup", "admin")
	bank := newLedgerChild(t, "bank", c.Nodes[0].URL)
	c.protectService(ctx, "bank", &bank.child)
	m := startMonitoring(c)
	c.start(ctx)
	bank.start(t, c.binary)
	t.Cleanup(bank.kill)

	shop, transfers := c.transport(c.shop), 0
	deposit := func() error {
		transfers++
		body := fmt.Sprintf(`{"idempotency_key":"t%d","timeout":"2s","operations":[{"service":"bank","payload":{"transfer":"t%[1]d","account":1,"amount":1}}]}`, transfers)
		if _, answer := (testkit.Request{
			Method: http.MethodPost, URL: c.Nodes[0].URL + "/v1/transactions", Body: body, Transport: shop,
		}).Send(ctx, t); !strings.Contains(answer, `"state":"commit`) {
			return fmt.Errorf("no commit: %s", answer)
		}
		return nil
	}
	testkit.EventuallyContext(ctx, t, deposit)
	command(ctx, t, c.binary, "", "backup", "--out", filepath.Join(c.dir, "backup"), "--url", c.Nodes[0].URL, "--ca", c.secrets.CAFile(), "--token-file", c.tokenFile("backup"))

	testkit.EventuallyContext(ctx, t, func() error { return m.finds(ctx, "sum(up) == 3") })
	for _, selector := range shippedSelectors(t) {
		testkit.EventuallyContext(ctx, t, func() error { return m.finds(ctx, selector) })
	}
	for _, expr := range dashboardExpressions(t) {
		testkit.EventuallyContext(ctx, t, func() error { return errors.Join(deposit(), m.finds(ctx, expr)) }) // rates need traffic
	}
	if m.notified("firing") == nil {
		t.Fatal("the alert fired while the bank was responding")
	}

	bank.kill()
	testkit.EventuallyContext(ctx, t, func() error {
		if deposit() == nil {
			t.Fatal("a commit without the bank")
		}
		return m.notified("firing")
	})
	bank.start(t, c.binary)
	testkit.EventuallyContext(ctx, t, func() error { return errors.Join(deposit(), m.notified("resolved")) }) // only a call shows that it is back
}

// monitoring is Prometheus, Alertmanager and the receiver of its webhook.
type monitoring struct {
	t          *testing.T
	prometheus string // its address

	mu       sync.Mutex
	received []string // status, alert, cluster and service
}

func startMonitoring(c *cluster) *monitoring {
	t := c.t
	m := &monitoring{t: t, prometheus: porttest.Address(t)}
	hook := httptest.NewServer(m)
	t.Cleanup(hook.Close)
	alertmanager := porttest.Address(t)

	// adapt copies a file. Each pattern must match, so that no sample address is ever called.
	adapt := func(name string, changes map[string]string) string {
		text := shipped(t, name)
		for pattern, with := range changes {
			re := regexp.MustCompile(pattern)
			if !re.MatchString(text) {
				t.Fatalf("%s has no %s", name, pattern)
			}
			text = re.ReplaceAllString(text, with)
		}
		replaceFile(t, filepath.Join(c.dir, name), text)
		return filepath.Join(c.dir, name)
	}
	run := func(program string, args ...string) {
		p := &child{args: args, log: filepath.Join(c.dir, program+".log")}
		p.start(t, program)
		t.Cleanup(func() {
			if p.kill(); t.Failed() {
				t.Logf("%s:\n%s", program, contentOf(t, p.log))
			}
		})
	}

	program := "prometheus-alertmanager" // as Debian calls it
	if _, err := exec.LookPath(program); err != nil {
		program = "alertmanager"
	}
	run(program, "--web.listen-address", alertmanager, "--cluster.listen-address=", "--storage.path", t.TempDir(),
		"--config.file", adapt("alertmanager.yml", map[string]string{`url: .*`: "url: " + hook.URL, `(group_wait|group_interval): \w+`: "$1: 1s"}))

	adapt("alerts.yaml", map[string]string{`for: \w+`: "for: 1s", `\[2m\]`: "[15s]"})
	run("prometheus", "--web.listen-address", m.prometheus, "--storage.tsdb.path", t.TempDir(), "--rules.alert.resend-delay", "1s",
		"--config.file", adapt("prometheus.yml", map[string]string{
			`_interval: \w+`:      "_interval: 1s",
			`127\.0\.0\.1:9093`:   alertmanager,
			`\["10\.0\.0\.1:.*\]`: `["` + strings.ReplaceAll(strings.Join(c.URLs(), `","`), "https://", "") + `"]`,
			`ca\.pem`:             c.secrets.CAFile(),
		}))
	return m
}

func (m *monitoring) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var message struct {
		Alerts []struct {
			Status string
			Labels struct{ Alertname, Cluster, Service string }
		}
	}
	if err := json.NewDecoder(r.Body).Decode(&message); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, a := range message.Alerts {
		m.received = append(m.received, strings.Join([]string{a.Status, a.Labels.Alertname, a.Labels.Cluster, a.Labels.Service}, " "))
	}
}

// notified returns an error unless the webhook has received the bank's alert with this status.
func (m *monitoring) notified(status string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if want := status + " AssentServiceSilent production bank"; !slices.Contains(m.received, want) {
		return fmt.Errorf("the webhook got %q, but not %q", m.received, want)
	}
	return nil
}

// finds fails unless an expression has a result. One that Prometheus cannot parse ends the test.
func (m *monitoring) finds(ctx context.Context, expr string) error {
	status, text, err := testkit.Request{URL: "http://" + m.prometheus + "/api/v1/query?query=" + url.QueryEscape(expr)}.Do(ctx)
	if err != nil {
		return err
	}
	var answer struct {
		Error string
		Data  struct{ Result []any }
	}
	if err := json.Unmarshal([]byte(text), &answer); err != nil {
		return fmt.Errorf("status %d: %w", status, err)
	}
	if status == http.StatusBadRequest {
		m.t.Fatalf("%s: %s", expr, answer.Error)
	}
	if len(answer.Data.Result) == 0 {
		return fmt.Errorf("no result for %s %s", expr, answer.Error)
	}
	return nil
}

func shipped(t *testing.T, name string) string {
	t.Helper()
	return contentOf(t, filepath.Join("..", "..", "..", "deploy", "monitoring", name))
}

// dashboardExpressions are those of all panels, with the variables filled in.
func dashboardExpressions(t *testing.T) (all []string) {
	t.Helper()
	var dashboard struct {
		Panels []struct {
			Type, Title string
			Targets     []struct{ Expr string }
		}
	}
	if err := json.Unmarshal([]byte(shipped(t, "dashboard.json")), &dashboard); err != nil || len(dashboard.Panels) == 0 {
		t.Fatalf("the dashboard has no panels: %v", err)
	}
	variables := strings.NewReplacer("$job", "assent", "$cluster", "production", "$__rate_interval", "1m")
	for _, p := range dashboard.Panels {
		if p.Type != "row" && len(p.Targets) == 0 {
			t.Errorf("the panel %q shows nothing", p.Title)
		}
		for _, target := range p.Targets {
			all = append(all, variables.Replace(target.Expr))
		}
	}
	return all
}

// shippedSelectors returns the metric selectors that the rules and the dashboard use.
func shippedSelectors(t *testing.T) []string {
	t.Helper()
	text := shipped(t, "alerts.yaml") + strings.Join(dashboardExpressions(t), "\n")
	all := regexp.MustCompile(`\b(assent|process)_\w+(\{[^}]*\})?`).FindAllString(text, -1)
	slices.Sort(all)
	// This cluster has no series of these: it has no finding, no node has a credential file, and there are no agents.
	// internal/node/findings, internal/agent and cmd/assent test them.
	return slices.DeleteFunc(slices.Compact(all), func(s string) bool {
		name, _, _ := strings.Cut(s, "{")
		return name == "assent_finding" || name == "assent_file_exposed" || strings.HasPrefix(name, "assent_agent_")
	})
}
