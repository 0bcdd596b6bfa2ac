package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"

	"github.com/assent-tx/assent/internal/config"
)

// A new kind of agent must be offered by every way to deploy Assent.
func TestDeploymentsOfferEveryAgent(t *testing.T) {
	read := func(file string) string {
		text, err := os.ReadFile("../../" + file)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	var schema struct {
		Properties struct {
			Agents struct {
				AdditionalProperties struct {
					Properties struct{ Kind struct{ Enum []string } }
				}
			}
		}
	}
	if err := json.Unmarshal([]byte(read("deploy/helm/assent/values.schema.json")), &schema); err != nil {
		t.Fatal(err)
	}
	example := regexp.MustCompile("(?s)```yaml\n(agents:\n.*?)```").FindStringSubmatch(read("docs/guides/deploy.md"))[1]
	for _, kind := range databases {
		for where, offered := range map[string]bool{
			"the chart":         slices.Contains(schema.Properties.Agents.AdditionalProperties.Properties.Kind.Enum, kind.Name),
			"the Compose file":  strings.Contains(read("deploy/compose/compose.yaml"), "assent agent "+kind.Name+" "),
			"the package guide": strings.Contains(example, "- "+kind.Name+":"),
		} {
			if !offered {
				t.Errorf("%s lacks the %s agent", where, kind.Name)
			}
		}
	}

	dir := t.TempDir()
	for name, text := range map[string]string{
		"assent.yaml": strings.ReplaceAll(example, "/etc/assent", dir),
		"bank.dsn":    "postgres://app@127.0.0.1:1/bank", "billing.dsn": "mysql://app@127.0.0.1:1/billing", "coupons.dsn": "redis://127.0.0.1:1",
		"bank.yaml": "operations: {}", "billing.yaml": "operations: {}",
		"events.dsn": "kafka://127.0.0.1:1", "audit.dsn": "nats://127.0.0.1:1", "mail.dsn": "amqp://app:secret@127.0.0.1:1",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	c := &cli{Agent: agentCmd{Databases: agentCommands(databases)}}
	parser, err := kong.New(c, config.Flags(databases...), config.Groups)
	if err == nil {
		_, err = parser.Parse([]string{"serve", "--data", dir, "--config", filepath.Join(dir, "assent.yaml")})
	}
	if err != nil || len(c.Serve.Agents) != len(databases) {
		t.Errorf("the guide's configuration has %d agents: %v", len(c.Serve.Agents), err)
	}
}
