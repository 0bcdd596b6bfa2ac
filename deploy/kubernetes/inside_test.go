//go:build deploy && linux

package kubernetes_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/assent-tx/assent/deploy/internal/deploytest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestAgentsRunInsideTheNodes(t *testing.T) {
	deploytest.OnNetwork(t, func(n *deploytest.Network) {
		database := n.Host("database")
		database.StartPostgres(`ALTER DATABASE postgres OWNER TO app
			CREATE TABLE account AS SELECT 1 AS id, 100 AS balance
			ALTER TABLE account ADD PRIMARY KEY (id), ALTER balance SET NOT NULL, OWNER TO app`)
		o := install(t, n)
		write := func(name, text string) {
			testkit.NoError(t, os.WriteFile(filepath.Join(o.dir, name), []byte(text), 0o600))
		}
		setPassword := func(password string) {
			write("bank.dsn", fmt.Sprintf("host=%s dbname=postgres user=app password='%s' sslmode=require", database.Address, password))
		}
		setPassword(deploytest.Password)
		write("bank.yaml", "operations: {debit: {take: account.balance, by: id}}")
		o.follow("Agents")

		pay := func() {
			t.Helper()
			o.run(`assent txn submit --retry-for 1m --op bank='{"op":"debit","id":1,"amount":30}'`)
		}
		pay()
		registered := o.run("assent service get bank")
		for _, name := range o.podNames() {
			if address := name + "." + o.set.Spec.ServiceName + domain + ":7081"; !strings.Contains(registered, address) {
				t.Errorf("no instance at %s:\n%s", address, registered)
			}
		}

		t.Log("A pod that starts with a wrong password would stop a rollout")
		o.deletePod("assent-2")
		setPassword("wrong")
		o.putSecret("assent-agent-bank", "dsn=bank.dsn")
		o.scale()
		p := o.pods["assent-2"]
		o.Await("the node", func() error {
			_ = o.observe() // publishes its name
			return p.probe(p.template.Spec.Containers[0].ReadinessProbe)
		})
		if p.ready() == nil {
			t.Error("the pod is ready without its agent")
		}
		setPassword(deploytest.Password)
		o.putSecret("assent-agent-bank", "dsn=bank.dsn")
		o.Await("all pods", o.observe)
		pay()
	})
}
