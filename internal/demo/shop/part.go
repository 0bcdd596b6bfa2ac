package shop

import (
	"context"
	"syscall"
	"time"

	"github.com/assent-tx/assent/internal/testbed/localserver"
)

// Kind is a kind of server, and its role in the shop.
type Kind struct {
	Name    string // of its agent
	Product string // for users
	Service string
	Role    string // what an order does there
	Install string // how to get the server

	change    func(Order) int64 // databases only: what an order adds to the customer's balance
	repeats   bool              // brokers only: whether consumers may get a message twice
	flags     []string          // of its agent
	configure func(context.Context, localserver.Options) (*localserver.Server, error)
	connect   func(address string) (client, error)
}

// IsBroker reports whether the server is a message broker, and not a database.
func (k *Kind) IsBroker() bool { return k.change == nil }

// The kinds of server. Lock keys cover all rows, so the SQL agents need no stricter isolation than read committed.
var (
	PostgreSQL = &Kind{
		Name: "postgres", Product: "PostgreSQL", Service: "wallets", Role: "debits the customer's wallet",
		Install: "apt install postgresql",
		change:  func(o Order) int64 { return -o.Price }, flags: []string{"--isolation", "read committed"},
		configure: configurePostgreSQL, connect: connectPostgreSQL,
	}
	MySQL = &Kind{
		Name: "mysql", Product: "MariaDB or MySQL", Service: "sales", Role: "credits the sales account",
		Install: "apt install mariadb-server",
		change:  func(o Order) int64 { return o.Price }, flags: []string{"--isolation", "read committed"},
		configure: localserver.NewMySQL, connect: connectMySQL,
	}
	Redis = &Kind{
		Name: "redis", Product: "Redis or Valkey", Service: "coupons", Role: "redeems a coupon",
		Install:   "apt install redis-server",
		change:    func(Order) int64 { return -1 },
		configure: configureRedis, connect: connectRedis,
	}
	NATS = &Kind{
		Name: "nats", Product: "NATS", Service: "events", Role: "publishes events",
		Install:   "go install github.com/nats-io/nats-server/v2@latest, and put nats-server in the PATH",
		configure: configureNATS, connect: connectNATS,
	}
	RabbitMQ = &Kind{
		Name: "rabbitmq", Product: "RabbitMQ", Service: "events", Role: "publishes events",
		Install: "apt install rabbitmq-server",
		repeats: true, configure: configureRabbitMQ, connect: connectRabbitMQ,
	}
	Kafka = &Kind{
		Name: "kafka", Product: "Kafka", Service: "events", Role: "publishes events",
		Install:   "install Java 17 or later, unpack a release from https://kafka.apache.org/downloads, and set KAFKA_HOME to its directory",
		configure: configureKafka, connect: connectKafka,
	}
)

// Databases and Brokers list the kinds. A shop has at most one broker; the quickest to start comes first.
var (
	Databases = []*Kind{PostgreSQL, MySQL, Redis}
	Brokers   = []*Kind{NATS, RabbitMQ, Kafka}
)

// client is the shop's own connection to a server, which bypasses Assent. It survives restarts of the server.
type client interface {
	ping(ctx context.Context) error
	// create creates the tables, keys or destination.
	create(ctx context.Context, customers int) error
	// dsn returns an agent's DSN for the server at address.
	dsn(address string) string
	close()
}

// database is the client of a database. For each customer it has a balance, which must not become negative, and
// the list of orders.
type database interface {
	client
	// payload returns the operation that changes a balance and appends the order to the list.
	payload(id string, customer int, change int64) any
	read(ctx context.Context, customers int) (*Book, error)
}

// broker is the client of a broker.
type broker interface {
	client
	// address returns the fields of a message that send it to the named destination.
	address(destination string, customer int) map[string]any
	// consume returns everything that a consumer has received from the shop's destination, in order.
	consume(ctx context.Context) ([]Message, error)
}

// Part is one server of the shop, with its agents.
type Part struct {
	*Kind
	Server *localserver.Server
	Agents []*Agent

	// These may be changed before the shop is opened.
	Route      string // the address at which agents reach the server
	AgentFlags []string

	client   client
	consumed []Message // from the brokers that this one has replaced
}

// New configures a server without starting it. The error wraps localserver.ErrNotInstalled if there is none.
func (k *Kind) New(ctx context.Context, options localserver.Options) (*Part, error) {
	server, err := k.configure(ctx, options)
	if err != nil {
		return nil, err
	}
	client, err := k.connect(server.Address)
	if err != nil {
		server.Close()
		return nil, err
	}
	return &Part{Kind: k, Server: server, Route: server.Address, client: client}, nil
}

// DSN returns the DSN for an agent.
func (p *Part) DSN() string { return p.client.dsn(p.Route) }

// Start starts the server unless it is running, and waits until it serves clients.
func (p *Part) Start(ctx context.Context) error {
	return p.Server.Start(ctx, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		if err := localserver.Listening(p.Server.Address)(ctx); err != nil {
			return err // without the client library's retries and log messages
		}
		return p.client.ping(ctx)
	})
}

// setUp starts a new server, and creates the shop's tables, keys or destination.
func (p *Part) setUp(ctx context.Context, customers int) error {
	if err := p.Start(ctx); err != nil {
		return err
	}
	if err := p.client.create(ctx, customers); err != nil {
		return err
	}
	if p.Kind != RabbitMQ {
		return nil
	}
	// RabbitMQ does not recover a quorum queue if its only node is killed just after the declaration. A shutdown makes it durable.
	p.Server.Stop(syscall.SIGTERM)
	return p.Start(ctx)
}

// ReplaceBroker kills a broker and its agents, and starts the empty server of next in its place. The audit still counts
// the messages of the old one. Close only p afterwards.
func (p *Part) ReplaceBroker(ctx context.Context, next *Part) error {
	for _, a := range p.Agents {
		a.Kill()
	}
	messages, err := p.client.(broker).consume(ctx)
	p.Close()
	p.Server, p.Route, p.client, p.Agents, p.consumed = next.Server, next.Route, next.client, nil, append(p.consumed, messages...)
	if err != nil {
		return err
	}
	return p.setUp(ctx, 0)
}

// Close ends the server and removes its data.
func (p *Part) Close() {
	p.client.close()
	p.Server.Close()
}
