//go:build integration

package sdks

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/freeport"
	"github.com/assent-tx/assent/internal/testbed/localserver"
)

// checkout is a coordinator of three nodes, a card provider, the shop's clients, and the services that they call.
// The shop and each service have their own database on one server. No timeout is set anywhere.
type checkout struct {
	*system
	dir      string
	postgres *pgtest.Cluster
	provider *provider
	services []string
	clients  map[string]string // the URL of each language's client
	http     *http.Client
	placing  sync.WaitGroup

	mu     sync.Mutex
	orders []*order
}

// patiently polls slowly, which leaves the CPU to the programs.
var patiently = testkit.Poller{Timeout: patience, Interval: 50 * time.Millisecond}

// startCheckout starts neither the services nor the clients.
func startCheckout(t *testing.T, services ...string) *checkout {
	c := &checkout{
		dir: t.TempDir(), postgres: pgtest.Start(t, "max_connections = 300"), provider: startProvider(t),
		system:   startSystemWith(t, "1", nil, nil), // with one shard, every order has the same leader
		services: services, clients: map[string]string{}, http: &http.Client{Transport: &http.Transport{DisableKeepAlives: true}},
	}
	t.Cleanup(c.placing.Wait)
	for _, name := range c.databases() {
		testkit.NoError(t, c.postgres.SQL(t.Context(), "postgres", "CREATE DATABASE "+name))
		testkit.NoError(t, c.postgres.SQL(t.Context(), name, "CREATE TABLE effect (kind text NOT NULL, sale text NOT NULL)"))
	}
	c.startAgent(t, c.dir, "shop", c.postgres.DSN("shop"), "postgres")
	return c
}

func (c *checkout) databases() []string { return slices.Concat([]string{"shop"}, c.services) }

// program returns a process on a free port, which has not started.
func (c *checkout) program(t *testing.T, command []string, database string, env ...string) *localserver.Process {
	address := testkit.Value(freeport.Address())(t)
	_, port, _ := strings.Cut(address, ":")
	return &localserver.Process{
		Command: command, Address: address, LogFile: filepath.Join(c.dir, port+".log"),
		Env: append(env, c.nodesVariable(), "PORT="+port,
			fmt.Sprintf("DATABASE_URL=postgresql://postgres@127.0.0.1:%d/%s", c.postgres.Port, database),
			fmt.Sprintf("JDBC_URL=jdbc:postgresql://127.0.0.1:%d/%s?user=postgres", c.postgres.Port, database)),
	}
}

func (c *checkout) startClient(t *testing.T, language string, command []string) {
	p := c.program(t, command, "shop")
	c.clients[language] = "http://" + p.Address
	c.startProgram(t, "the client in "+language, c.clients[language]+"/health", p)
}

// instance is a running process of a service.
type instance struct {
	*localserver.Process
	service string
}

// deploy starts an instance, and waits until it is registered.
func (c *checkout) deploy(t *testing.T, service string, version int, command []string, env ...string) instance {
	env = append(env, fmt.Sprint("VERSION=", version), fmt.Sprint("PROVIDER_URL=", c.provider.url, "/", service, "/", version))
	in := instance{c.program(t, command, service, env...), service}
	t.Cleanup(in.Kill)
	c.processes = append(c.processes, process{name: fmt.Sprint("version ", version, " of ", service, " at ", in.Address), log: in.Log})
	testkit.NoError(t, in.Start(t.Context(), func(ctx context.Context) error {
		if listed, err := c.lists(ctx, in); err != nil || !listed {
			return fmt.Errorf("the instance is not registered (%v)", err) //nolint:errorlint // err may be nil
		}
		return nil
	}))
	return in
}

// lists reports whether the instance is registered.
func (c *checkout) lists(ctx context.Context, in instance) (bool, error) {
	body, err := c.cluster.Nodes[0].Get(ctx, "/v1/services/"+in.service)
	if err != nil {
		return false, err
	}
	var service struct{ Instances json.RawMessage }
	err = json.Unmarshal(body, &service)
	return strings.Contains(string(service.Instances), in.Address+"/"), err
}

// isLeaving reports whether an instance has begun to shut down. Some servers close their port before they deregister.
func (c *checkout) isLeaving(ctx context.Context, in instance) bool {
	conn, err := net.Dial("tcp", in.Address)
	if err != nil {
		return true
	}
	conn.Close()
	listed, err := c.lists(ctx, in)
	return err == nil && !listed
}

// newOrder returns the next order, which bills at the service with the index first.
func (c *checkout) newOrder(client, way string, first int, cards ...string) *order {
	c.mu.Lock()
	defer c.mu.Unlock()
	first %= len(c.services)
	o := newOrder(strconv.Itoa(len(c.orders)), client, way, slices.Concat(c.services[first:], c.services[:first]), cards...)
	c.orders = append(c.orders, o)
	return o
}

// place sends an order to its client, and waits for the report. Any goroutine may call it.
func (c *checkout) place(t *testing.T, o *order) report {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	resp, err := post(ctx, c.http, c.clients[o.client]+"/order", nil, o)
	if err == nil {
		defer resp.Body.Close()
		err = json.NewDecoder(resp.Body).Decode(&o.reported)
	}
	if err != nil && t.Context().Err() == nil {
		t.Errorf("%s: %v", o, err)
	}
	return o.reported
}

// begin places an order in the background. The returned function waits for the report.
func (c *checkout) begin(t *testing.T, o *order) (wait func() report) {
	wait = sync.OnceValue(func() report { return c.place(t, o) })
	c.placing.Go(func() { wait() })
	return wait
}

// wantCardsOutcome checks that an order with one card was reported as the provider decided.
func wantCardsOutcome(t *testing.T, o *order) {
	t.Helper()
	declined := cards[o.Steps[0].Payload.Card].declined
	if declined && o.reported.Code != "card_declined" || !declined && o.reported.Outcome != committed {
		t.Errorf("%s, which is not what the provider decided", o)
	}
}

// audit waits until all work has ended, and compares each order with the databases, the provider and the coordinator.
func (c *checkout) audit(t *testing.T) {
	t.Helper()
	c.placing.Wait()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	if err := c.cluster.Settled(ctx); err != nil { // no open transaction, lock or hazard
		t.Fatal(err)
	}
	client := testkit.Value(assent.New(assent.Config{Endpoints: c.cluster.URLs()}))(t)
	defer client.Close()
	outcomes := map[string]int{}
	for _, o := range c.orders {
		o.state = string(testkit.Value(client.Outcome(ctx, o.ID))(t).State)
		outcomes[strings.TrimSpace(fmt.Sprint(o.reported.Outcome, " ", o.reported.Code))]++
	}
	t.Logf("the clients reported %v", outcomes)
	effects := c.provider.settled()
	for _, name := range c.databases() {
		effects = append(effects, c.readEffects(ctx, t, name)...)
	}
	if problems := auditOrders(c.orders, effects); problems != nil {
		t.Errorf("the audit found %d problems:\n%s", len(problems), strings.Join(problems[:min(len(problems), 30)], "\n"))
	}
	if prepared := testkit.Value(c.postgres.Query(ctx, "postgres", "SELECT gid FROM pg_prepared_xacts"))(t); prepared != "" {
		t.Errorf("these branches are still prepared: %s", prepared)
	}
}

func (c *checkout) readEffects(ctx context.Context, t *testing.T, database string) []effect {
	conn := testkit.Value(pgx.Connect(ctx, c.postgres.DSN(database)))(t)
	defer conn.Close(ctx)
	rows := testkit.Value(conn.Query(ctx, "SELECT kind, sale::json FROM effect"))(t)
	return testkit.Value(pgx.CollectRows(rows, func(row pgx.CollectableRow) (effect, error) {
		e := effect{service: database}
		err := row.Scan(&e.kind, &e.sale)
		return e, err
	}))(t)
}
