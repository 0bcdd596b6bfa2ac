//go:build linux && deploy

// Package compose tests compose.yaml.
package compose

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/compose-spec/compose-go/v2/cli"
	"github.com/compose-spec/compose-go/v2/types"
	"github.com/mattn/go-shellwords"
	"go.yaml.in/yaml/v4"

	"github.com/assent-tx/assent/deploy/internal/deploytest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func load(t *testing.T) *types.Project {
	return testkit.Must(testkit.Must(cli.NewProjectOptions([]string{"compose.yaml"}, cli.WithProfiles([]string{"*"}))).LoadProject(t.Context()))
}

func TestPortsStayOnLoopbackAndVolumesAreNotShared(t *testing.T) {
	users := map[string]string{}
	for name, s := range load(t).Services {
		for _, port := range s.Ports {
			if port.HostIP != "127.0.0.1" {
				t.Errorf("%s publishes %s beyond loopback", name, port.Published)
			}
		}
		if name == "setup" {
			continue
		}
		for _, v := range s.Volumes {
			if users[v.Source] != "" || v.Source == "authority" {
				t.Errorf("%s mounts %s, which another service has", name, v.Source)
			}
			users[v.Source] = name
		}
	}
}

func TestClusterCommitsAndSurvivesDownAndUp(t *testing.T) {
	deploytest.OnNetwork(t, func(n *deploytest.Network) {
		e := newEngine(t, n)
		e.up()
		transfer(e, true, "70 130")
		if out := testkit.Must(e.run("assent", "cluster", "status")); strings.Count(out, "full") != 3 {
			t.Errorf("not all nodes are protected:\n%s", out)
		}
		for _, args := range documented(t, "setup") {
			if secret := testkit.Must(e.run("setup", args...)); len(secret) < 32 || strings.Contains(e.service("setup").process.Output(), secret) {
				t.Errorf("%q printed a secret that is too short or also appears in the log", args)
			}
		}
		checkMonitoring(e)

		e.kill("n1")
		transfer(e, true, "40 160")
		e.kill("n2")
		n.Await("n3 to be unhealthy without a majority", func() error {
			if e.health("n3") == nil {
				return errors.New("it is healthy")
			}
			return nil
		})

		e.down()
		e.up()
		transfer(e, true, "10 190")
		transfer(e, false, "10 190")
	})
}

// documented returns the arguments with which the README runs a service.
func documented(t *testing.T, service string) (commands [][]string) {
	for line := range strings.Lines(strings.ReplaceAll(string(testkit.Must(os.ReadFile("README.md"))), "\\\n", "")) {
		if args, found := strings.CutPrefix(line, "docker compose run --rm "+service+" "); found {
			commands = append(commands, testkit.Must(shellwords.Parse(args)))
		}
	}
	if len(commands) == 0 {
		t.Fatal("the README does not run", service)
	}
	return commands
}

func transfer(e *engine, commits bool, want string) {
	e.t.Helper()
	out, err := e.run("assent", documented(e.t, "assent")[0]...)
	if commits {
		testkit.NoError(e.t, err)
	} else if err == nil || !strings.Contains(out, "account_balance_check") {
		e.t.Fatalf("want a constraint violation, got %v\n%s", err, out)
	}
	var balances []string
	for _, bank := range []string{"bank-a", "bank-b"} {
		balances = append(balances, strings.TrimSpace(testkit.Must(e.exec("postgres", "psql", "-h", "127.0.0.1", "-U", bank, "-Atc", "SELECT balance FROM account"))))
	}
	if got := strings.Join(balances, " "); got != want {
		e.t.Fatalf("the balances are %s, want %s\n%s", got, want, out)
	}
}

// checkMonitoring follows Grafana's settings, as its user, to the password, the dashboard and Prometheus.
func checkMonitoring(e *engine) {
	read := func(pattern string) []byte { return []byte(testkit.Must(e.run("grafana", "sh", "-c", "cat "+pattern))) }
	if len(read(`"$GF_SECURITY_ADMIN_PASSWORD__FILE"`)) == 0 {
		e.t.Error("Grafana has no password")
	}
	var settings struct {
		Datasources []struct{ URL string }
		Providers   []struct{ Options struct{ Path string } }
	}
	for _, kind := range []string{"datasources", "dashboards"} {
		testkit.NoError(e.t, yaml.Unmarshal(read("/etc/grafana/provisioning/"+kind+"/*.yaml"), &settings))
	}
	if !strings.Contains(string(read(settings.Providers[0].Options.Path+"/*.json")), `"uid": "assent"`) {
		e.t.Error("Grafana does not get the dashboard that the README links to")
	}
	client := http.Client{Timeout: 10 * time.Second}
	for path, want := range map[string]string{
		"rules": "AssentServiceSilent",
		"query?query=" + url.QueryEscape(`count(assent_shards{cluster="compose"})`): `,"3"]`,
	} {
		e.network.Await("Prometheus to show "+want, func() error {
			answer, err := client.Get(settings.Datasources[0].URL + "/api/v1/" + path)
			if err != nil {
				return err
			}
			defer answer.Body.Close()
			if body := testkit.Must(io.ReadAll(answer.Body)); !strings.Contains(string(body), want) {
				return fmt.Errorf("it shows %s", body)
			}
			return nil
		})
	}
}
